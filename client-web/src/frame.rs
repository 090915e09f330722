//! What every page has around its content: navigation, state of the cluster, alerts, and the nodes where one can go on.

use api_types::{Job, Problem, Status};
use askama::Template;
use axum::extract::State;
use axum::http::{Method, StatusCode};
use axum::response::{Html, IntoResponse, Redirect, Response};
use http_service::sentence;
use logdb::record::now_ms;

use crate::api::Api;
use crate::hidden_characters;
use crate::text::When;
use crate::visit::Visit;
use crate::warnings::Warnings;

/// The navigation: section, address, word.
const SECTIONS: [(&str, &str, &str); 6] = [
    ("overview", "/", "Overview"),
    ("jobs", "/jobs", "Jobs"),
    ("batches", "/batches", "Batches"),
    ("schedules", "/schedules", "Schedules"),
    ("cluster", "/cluster", "Cluster"),
    ("logs", "/logs", "Logs"),
];
/// Those that the caller may open.
pub(crate) fn sections() -> impl Iterator<Item = (&'static str, &'static str, &'static str)> {
    SECTIONS.into_iter().filter(|(section, ..)| *section != "logs" || crate::visit::sees_logs())
}

pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The frame of a page.
pub(crate) struct Frame {
    /// The page in the navigation that is marked as the current one.
    pub(crate) section: &'static str,
    pub(crate) status: Status,
    /// Why the cluster takes no jobs, if it does not.
    pub(crate) alert: Option<String>,
    /// The script counts times on from this one, whatever the clock of the browser says.
    pub(crate) now_ms: u64,
    pub(crate) visit: Visit,
}

impl Frame {
    pub(crate) async fn load(api: &Api, section: &'static str) -> Self {
        let answer = api.send(Method::GET, "/api/v1/status").await;
        let (mut status, alert) = match answer.read::<Status>() {
            Ok(status) => {
                let alert = alert(&status);
                (status, alert)
            }
            Err(problem) => {
                (Status::default(), Some(format!("The cluster cannot be shown: {}.", problem.0.detail)))
            }
        };
        if status.node.is_empty() {
            status.node = answer.node;
        }
        Self { section, status, alert, now_ms: now_ms(), visit: Visit::current() }
    }

    pub(crate) fn is_in(&self, section: &str) -> bool {
        self.section == section
    }

    pub(crate) fn leader_since(&self) -> Option<When> {
        let last = self.status.leaders.first().filter(|last| Some(&last.name) == self.status.leader.as_ref());
        When::new(&last?.since, self.now_ms)
    }

    /// Names the nodes that are stopped or silent. A phone shows the list of nodes only further down.
    pub(crate) fn nodes_down(&self) -> Option<String> {
        let down = self.status.nodes.iter().filter(|node| node.stopped || !node.alive);
        let names: Vec<&str> = down.map(|node| node.name.as_str()).collect();
        match names[..] {
            [] => None,
            [name] => Some(format!("{name} is down")),
            [first, second] => Some(format!("{first} and {second} are down")),
            [first, ..] => Some(format!("{first} and {} more nodes are down", names.len() - 1)),
        }
    }

    /// Name of the leader, or `none`.
    pub(crate) fn leader(&self) -> &str {
        self.status.leader.as_deref().unwrap_or("none")
    }
}

/// Returns a warning for the top of the page if the cluster cannot accept jobs.
fn alert(status: &Status) -> Option<String> {
    if !status.quorum && !status.is_electing() {
        return Some(
            "No majority can be reached: new jobs are refused, and what is shown may be old.".to_string(),
        );
    }
    if let Some(why) = &status.refuses_jobs {
        return Some(format!("New jobs are refused: {why}."));
    }
    let starting = "The cluster is starting: it takes jobs as soon as enough voters are in sync.";
    let voters = match status.expected_voters {
        Some(expected) => format!(" {} of {expected} are.", status.voters),
        None => String::new(),
    };
    (!status.open).then(|| format!("{starting}{voters}"))
}

#[derive(Template)]
#[template(path = "problem.html")]
struct ErrorPage {
    frame: Frame,
    title: String,
    detail: String,
}

/// Why a page cannot be shown. [`show_errors`] makes a page of it.
#[derive(Clone, Debug)]
pub(crate) struct PageError(pub(crate) Box<Problem>);

/// What the handler of a page returns.
pub(crate) type Shown = Result<Response, PageError>;

impl PageError {
    /// An error of the pages themselves.
    pub(crate) fn new(status: u16, title: &str, detail: &str) -> Self {
        Self(Box::new(Problem {
            status,
            title: title.to_string(),
            detail: detail.to_string(),
            ..Problem::default()
        }))
    }

    pub(crate) fn status(&self) -> StatusCode {
        StatusCode::from_u16(self.0.status).unwrap_or(StatusCode::BAD_GATEWAY)
    }

    pub(crate) fn sentence(&self) -> String {
        sentence(&self.0.detail)
    }
}

impl IntoResponse for PageError {
    fn into_response(self) -> Response {
        (self.status(), axum::Extension(self)).into_response()
    }
}

/// Turns the answer of a handler that has failed into a page with a way back.
pub(crate) async fn show_errors(State(api): State<Api>, mut response: Response) -> Response {
    let Some(error) = response.extensions_mut().remove::<PageError>() else { return response };
    let title = if error.0.title.is_empty() { "That did not work" } else { &error.0.title }.to_string();
    let page = ErrorPage { frame: Frame::load(&api, "").await, title, detail: error.sentence() };
    (error.status(), rendered(&page)).into_response()
}

/// A page that asks once more, for browsers without a script.
#[derive(Template)]
#[template(path = "confirm.html")]
pub(crate) struct ConfirmPage {
    pub(crate) frame: Frame,
    pub(crate) title: String,
    pub(crate) text: String,
    pub(crate) back: String,
}

#[derive(Template)]
#[template(path = "done.html")]
struct DonePage<'a> {
    frame: Frame,
    said: &'a str,
    warnings: Warnings,
    /// The words and the address of the link that leads on.
    onward: &'a str,
    back: &'a str,
}

/// Says what a button has done. The script shows the sentence on the page that has the button.
pub(crate) async fn done(
    api: &Api,
    section: &'static str,
    said: &str,
    warnings: Warnings,
    back: &str,
) -> Shown {
    let frame = Frame::load(api, section).await;
    Ok(rendered(&DonePage { frame, said, warnings, onward: "Go back", back }))
}

/// Leads to the page of a new job. Warnings come first, because those about a request are not stored with the job.
pub(crate) async fn accepted(api: &Api, job: &Job, page: &str) -> Shown {
    let warnings = Warnings::beside_placement(&job.warnings);
    if warnings.is_empty() {
        return redirect(page);
    }
    let frame = Frame::load(api, "jobs").await;
    Ok(rendered(&DonePage {
        frame,
        said: "The job is accepted",
        warnings,
        onward: "Go to the job",
        back: page,
    }))
}

/// The same for a new batch.
pub(crate) async fn batch_accepted(api: &Api, warnings: Warnings, page: &str) -> Shown {
    if warnings.is_empty() {
        return redirect(page);
    }
    let frame = Frame::load(api, "batches").await;
    let said = "The batch is accepted";
    Ok(rendered(&DonePage { frame, said, warnings, onward: "Go to the batch", back: page }))
}

pub(crate) fn rendered(page: &impl Template) -> Response {
    match page.render() {
        Ok(text) => Html(hidden_characters::shown(text)).into_response(),
        Err(error) => {
            tracing::error!(%error, "rendering a page");
            (StatusCode::INTERNAL_SERVER_ERROR, "the page could not be made\n").into_response()
        }
    }
}

/// Sends the browser on to another page.
pub(crate) fn redirect(path: &str) -> Shown {
    Ok(Redirect::to(path).into_response())
}
