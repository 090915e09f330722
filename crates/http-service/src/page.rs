//! Pages that need neither the cluster nor a script: login, `/stop` and errors. They share their style with all other pages.

use std::borrow::Cow;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use axum::Router;
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;

use crate::problem::{Problem, ProblemKind};
use crate::source_file;

/// Style and icon of all pages. Every container answers them, also while it is stopped and without a token.
const STYLE_PATH: &str = "/assets/understudy.css";
const ICON_PATH: &str = "/assets/icon.svg";
/// Where browsers look for the icon when they show something that is no page, such as a payload.
const DEFAULT_ICON_PATH: &str = "/favicon.ico";

/// Returns true for files that a page needs before anybody has logged in.
pub(crate) fn is_public_file(path: &str) -> bool {
    matches!(path, STYLE_PATH | ICON_PATH | DEFAULT_ICON_PATH)
}

/// Routes the style and the icon. Part of [`crate::AccessRules::guard`].
pub(crate) fn routes() -> Router {
    let style = async |request: HeaderMap| asset(&request, STYLE_PATH, source_file!("understudy.css"));
    let icon = async |request: HeaderMap| asset(&request, ICON_PATH, source_file!("icon.svg"));
    Router::new()
        .route(STYLE_PATH, get(style))
        .route(ICON_PATH, get(icon))
        .route(DEFAULT_ICON_PATH, get(icon))
}

/// Answers with a style, script or icon of the program, or with 304 if the browser has it. The end of `name` says which it is.
#[must_use]
pub fn asset(request: &HeaderMap, name: &str, text: Cow<'static, str>) -> Response {
    let kind = match name.rsplit('.').next() {
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    let tag = format!("\"{:x}\"", BuildHasherDefault::<DefaultHasher>::default().hash_one(&text));
    let headers = [(header::CONTENT_TYPE, kind), (header::CACHE_CONTROL, "no-cache"), (header::ETAG, &tag)];
    if request.get(header::IF_NONE_MATCH).is_some_and(|known| *known == *tag) {
        return (StatusCode::NOT_MODIFIED, headers).into_response();
    }
    (headers, text).into_response()
}

/// Returns a file from the folder `assets` of the calling package, which is embedded in the program. A debug build reads it anew,
/// so that a change of style or script needs no build.
#[macro_export]
macro_rules! source_file {
    ($name:literal) => {
        $crate::read_in_debug_build(
            concat!(env!("CARGO_MANIFEST_DIR"), "/assets/", $name),
            include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/assets/", $name)),
        )
    };
}

/// See [`source_file`].
#[must_use]
pub fn read_in_debug_build(path: &str, embedded: &'static str) -> Cow<'static, str> {
    let changed = if cfg!(debug_assertions) { std::fs::read_to_string(path).ok() } else { None };
    changed.map_or(Cow::Borrowed(embedded), Cow::Owned)
}

/// Renders a page. `title` is escaped here; `body` is HTML.
pub(crate) fn page(title: &str, body: &str) -> Html<String> {
    let title = escape(title);
    Html(format!(
        "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\
         <title>{title} · Understudy</title><link rel=\"stylesheet\" href=\"{STYLE_PATH}\">\
         <link rel=\"icon\" href=\"{ICON_PATH}\" type=\"image/svg+xml\"></head>\n<body>\
         <header class=\"bar\"><p class=\"brand\"><a href=\"/\">Understudy</a></p>\
         <nav aria-label=\"Pages\"><a href=\"/\">Overview</a> <a href=\"/jobs\">Jobs</a> <a href=\"/logging\">Log</a></nav></header>\n\
         <main class=\"text\"><h1>{title}</h1>\n{body}\n</main></body></html>\n"
    ))
}

/// Escapes a text for HTML, for content and quoted attributes.
#[must_use]
pub fn escape(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    for letter in text.chars() {
        match letter {
            '&' => safe.push_str("&amp;"),
            '<' => safe.push_str("&lt;"),
            '>' => safe.push_str("&gt;"),
            '"' => safe.push_str("&quot;"),
            '\'' => safe.push_str("&#39;"),
            letter => safe.push(letter),
        }
    }
    safe
}

/// Returns true if the client accepts HTML, as browsers do.
#[must_use]
pub fn wants_html(headers: &HeaderMap) -> bool {
    let accepts = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
    accepts.flat_map(|value| value.split(',')).any(|range| {
        let mut parts = range.split(';').map(str::trim);
        let is_html = parts.next().is_some_and(|kind| kind.eq_ignore_ascii_case("text/html"));
        is_html && !parts.any(|part| matches!(part.replace(' ', "").as_str(), "q=0" | "q=0.0" | "q=0.00"))
    })
}

/// Returns true if a person in a browser asks for something outside the API. Errors are pages then.
pub(crate) fn wants_page(request: &Parts) -> bool {
    wants_html(&request.headers) && !request.uri.path().starts_with("/api/")
}

/// Turns an error response into a page, with the same status and headers. Others pass unchanged.
pub(crate) fn problem_page(response: Response) -> Response {
    let Some(problem) = response.extensions().get::<Problem>().cloned() else { return response };
    let (mut head, _) = response.into_parts();
    let next = match problem.kind {
        ProblemKind::Stopped => {
            "<form action=\"/stop\" class=\"row\"><button class=\"main\">Resume it</button> \
             <a href=\"/logging\">What it did last</a></form>"
        }
        ProblemKind::RateLimited => "<p class=\"row\"><a class=\"button\" href=\"/login\">Log in</a></p>",
        _ => "<p class=\"row\"><a class=\"button\" href=\"/jobs\">Go to the jobs</a></p>",
    };
    let body = format!("<p class=\"error\">{}</p>\n{next}", escape(&sentence(problem.detail())));
    let shown = page(problem.title(), &body).into_response();
    head.headers.remove(header::CONTENT_LENGTH);
    head.headers.extend(shown.headers().clone());
    Response::from_parts(head, shown.into_body())
}

/// Details begin with a small letter and have no full stop, because programs put them into their own sentences.
#[must_use]
pub fn sentence(detail: &str) -> String {
    let mut letters = detail.chars();
    let first = letters.next().map(|first| first.to_uppercase().to_string()).unwrap_or_default();
    let end = if detail.is_empty() || detail.ends_with('.') { "" } else { "." };
    format!("{first}{}{end}", letters.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_is_a_page_in_which_foreign_text_stays_text() {
        let problem = Problem::new(ProblemKind::NotFound, "there is no \"/<script>\" here");
        let shown = problem_page(problem.into_response());
        assert_eq!(shown.status(), StatusCode::NOT_FOUND);
        assert!(shown.headers()[header::CONTENT_TYPE].to_str().unwrap().starts_with("text/html"));
        let Html(page) = page("<b>", &escape("'\"&<script>"));
        assert!(
            page.contains("<h1>&lt;b&gt;</h1>") && page.contains("&#39;&quot;&amp;&lt;script&gt;"),
            "{page}"
        );
        assert_eq!(sentence("this node was stopped"), "This node was stopped.");
    }
}
