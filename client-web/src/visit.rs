//! What pages know of their request: who has sent it, and the choice of colours, which a cookie keeps.

use axum::extract::Request;
use axum::http::{Method, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Redirect, Response};
use http_service::{Caller, Role};
use serde::Deserialize;

use crate::form;
use crate::frame::Shown;

/// The choices and their words. The first is the default.
pub(crate) const THEMES: [(&str, &str); 3] = [("system", "System"), ("light", "Light"), ("dark", "Dark")];
const COOKIE: &str = "understudy-theme=";
const COOKIE_SECONDS: u32 = 365 * 86_400;

/// What the frame of a page shows of the request.
#[derive(Clone, Debug)]
pub(crate) struct Visit {
    theme: &'static str,
    /// Where the form of the colours leads back to.
    pub(crate) address: String,
    /// Scheme and host under which the browser knows this process.
    pub(crate) origin: String,
    pub(crate) caller: Caller,
}

tokio::task_local! {
    /// Saves every handler from passing the request on to its frame.
    static VISIT: Visit;
}

impl Visit {
    pub(crate) fn current() -> Self {
        VISIT.try_with(Self::clone).unwrap_or_else(|_| Self {
            theme: known(""),
            address: "/".to_string(),
            origin: String::new(),
            caller: Caller::default(),
        })
    }

    pub(crate) fn has(&self, theme: &str) -> bool {
        self.theme == theme
    }
}

/// Whether the caller gets the buttons that need the role `submit`.
pub(crate) fn may_submit() -> bool {
    Visit::current().caller.role() != Role::Read
}

/// Whether the caller gets the buttons for what belongs to this submitter.
pub(crate) fn may_change(submitter: &str) -> bool {
    Visit::current().caller.may_change(submitter)
}

/// Whether the caller gets log lines, and links to them.
pub(crate) fn sees_logs() -> bool {
    Visit::current().caller.scope().is_none()
}

/// Whether the caller gets the buttons for nodes.
pub(crate) fn is_admin() -> bool {
    Visit::current().caller.role() == Role::Admin
}

fn known(word: &str) -> &'static str {
    THEMES.iter().find(|(theme, _)| *theme == word).unwrap_or(&THEMES[0]).0
}

/// Makes the request known to [`Visit::current`].
pub(crate) async fn note_visit(request: Request, next: Next) -> Response {
    let cookies = request.headers().get_all(header::COOKIE).iter().filter_map(|line| line.to_str().ok());
    let chosen = cookies.flat_map(|line| line.split(';')).find_map(|one| one.trim().strip_prefix(COOKIE));
    let theme = known(chosen.unwrap_or_default());
    let address = request.uri().path_and_query().filter(|_| request.method() == Method::GET);
    let address = address.map_or("/", |address| address.as_str()).to_string();
    let caller = Caller::of(request.extensions()).clone();
    // In HTTP/2 the host is part of the target.
    let host = request
        .uri()
        .authority()
        .map(|host| host.as_str())
        .or_else(|| request.headers().get(header::HOST)?.to_str().ok());
    let origin =
        format!("{}://{}", if caller.has_tls() { "https" } else { "http" }, host.unwrap_or("localhost:3001"));
    VISIT.scope(Visit { theme, address, origin, caller }, next.run(request)).await
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Choice {
    theme: String,
    back: String,
}

/// `POST /theme`
pub(crate) async fn choose_theme(request: Request) -> Shown {
    let Choice { theme, back } = form::read(request).await?;
    let cookie = format!("{COOKIE}{}; Path=/; Max-Age={COOKIE_SECONDS}; SameSite=Lax", known(&theme));
    let is_own = back.starts_with('/')
        && !back.starts_with("//")
        && back.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    Ok(([(header::SET_COOKIE, cookie)], Redirect::to(if is_own { &back } else { "/" })).into_response())
}
