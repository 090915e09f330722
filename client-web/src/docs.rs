//! The description of the API: `/openapi.json` for programs, and `/docs` for people.

use api_types::{OPENAPI, Operation, Parameter, ROUTES, Route};
use askama::Template;
use axum::extract::{Path, Query, State};
use axum::http::header;
use axum::response::IntoResponse;
use form_urlencoded::Serializer;
use serde::Deserialize;
use serde_json::Value;

use crate::api::Api;
use crate::frame::{Frame, PageError, Shown, redirect, rendered};
use crate::schedules::encoded;

/// The groups of operations, each with the beginnings of its paths. The last one has all others.
const TOPICS: [(&str, &[&str]); 4] = [
    ("Jobs", &["/api/v1/jobs", "/api/v1/failures", "/run/"]),
    ("Batches", &["/api/v1/batches", "/api/v1/pipelines"]),
    ("Schedules", &["/api/v1/schedule"]),
    (CLUSTER_TOPIC, &["/"]),
];
/// The group that has a tab of its own, because all would be too much for one page.
const CLUSTER_TOPIC: &str = "Cluster and logs";

/// The query of the address.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct DocsAddress {
    /// `cluster` shows further operations, and `requests` or `objects` show these instead.
    show: String,
}

#[derive(Template)]
#[template(path = "docs.html")]
struct DocsPage {
    frame: Frame,
    /// The tab that is shown. Empty for the operations.
    show: String,
    operations: Vec<OperationView>,
    /// Each object with its description and its fields: name, type and description.
    objects: Vec<(String, String, Vec<[String; 3]>)>,
}

struct OperationView {
    route: &'static Route,
    /// Names of the objects that it takes and answers. Empty if there are none.
    body: String,
    answer: String,
    command: String,
}

pub(crate) async fn description() -> impl IntoResponse {
    ([(header::CONTENT_TYPE, "application/json")], OPENAPI)
}

pub(crate) async fn page(State(api): State<Api>, Query(address): Query<DocsAddress>) -> Shown {
    let shows_objects = matches!(address.show.as_str(), "objects" | "requests");
    let show = if shows_objects || address.show == "cluster" { address.show } else { String::new() };
    let document: Value = serde_json::from_str(OPENAPI).unwrap_or_default();
    let origin = crate::visit::Visit::current().origin;
    let operation = |route: &'static Route| {
        let path = route.path.replace('*', "");
        let described = &document["paths"][&path][route.method.to_lowercase()];
        let object = |holder: &Value| {
            object_name(&holder["content"]["application/json"]["schema"]).unwrap_or_default()
        };
        let body = object(&described["requestBody"]);
        let answer = object(described["responses"].get("200").unwrap_or(&described["responses"]["201"]));
        let method = match route.method {
            "GET" => String::new(),
            _ if route.operation == api_types::Operation::RunJob => "-T job.sh ".to_string(),
            method => format!("-X {method} "),
        };
        let path = path
            .replace("{id}", "ID")
            .replace("{class}", "sh")
            .replace("{name}", "NAME")
            .replace("{node}", "NODE")
            .replace("{kind}", "KIND");
        let command = format!("curl -sN {method}'{origin}{path}'{}", example(&body));
        OperationView { route, body, answer, command }
    };
    let text = |schema: &Value| schema["description"].as_str().unwrap_or_default().to_string();
    let object = |(name, schema): (&String, &Value)| {
        let fields = schema["properties"].as_object().into_iter().flatten();
        let about = if schema["type"] == "object" {
            text(schema)
        } else {
            format!("{} ({})", text(schema), type_of(schema))
        };
        (
            name.clone(),
            about,
            fields.map(|(name, field)| [name.clone(), type_of(field), text(field)]).collect(),
        )
    };
    let schemas = document["components"]["schemas"].as_object().filter(|_| shows_objects);
    let objects =
        schemas.into_iter().flatten().filter(|(name, _)| tab_of(name) == show).map(object).collect();
    let operations = ROUTES.iter().filter(|_| !shows_objects).map(operation).collect();
    Ok(rendered(&DocsPage { frame: Frame::load(&api, "").await, show, operations, objects }))
}

/// The tab that describes an object. All of them would be too much for one page.
fn tab_of(object: &str) -> &'static str {
    let is_request = object.ends_with("Fields") || matches!(object, "JobIds" | "RetryChanges");
    if is_request { "requests" } else { "objects" }
}

fn is_about(route: &Route, topic: &str) -> bool {
    let has_it = |(_, starts): &(&str, &[&str])| starts.iter().any(|start| route.path.starts_with(start));
    TOPICS.into_iter().find(has_it).is_some_and(|first| first.0 == topic)
}

/// The flags of curl that send an example of this body.
fn example(body: &str) -> String {
    let json = match body {
        "JobFields" => r#"{"class": "echo", "payload": "hello"}"#,
        "BatchFields" => r#"{"jobs": [{"class": "echo", "payload": "hello"}]}"#,
        "PipelineFields" => r#"{"steps": [{"name": "greet", "class": "echo"}]}"#,
        "ScheduleFields" => r#"{"name": "NAME", "cron": "30 2 * * *", "job": {"class": "echo"}}"#,
        "PersonFields" => r#"{"role": "read", "token_sha256": "HASH"}"#,
        "InvitationFields" => r#"{"kind": "user", "user": "NAME"}"#,
        "JobIds" => r#"{"ids": ["ID"]}"#,
        "UpdatedFields" => r#"{"timeout": "12h"}"#,
        "SecretFields" => r#"{"value": "PASSWORD"}"#,
        "WebhookFields" => r#"{"url": "https://hooks.example.org/x"}"#,
        "MessageFields" => r#"{"kind": "weather", "name": "hall", "value": 21.5}"#,
        _ => return String::new(),
    };
    format!(" -H 'content-type: application/json' -d '{json}'")
}

fn object_name(schema: &Value) -> Option<String> {
    Some(schema["$ref"].as_str()?.rsplit('/').next()?.to_string())
}

/// The type of a schema in words.
fn type_of(schema: &Value) -> String {
    let named = |name: &Value| match name.as_str().unwrap_or_default() {
        "array" => format!("list of {}", type_of(&schema["items"])),
        "object" if schema["additionalProperties"].is_object() => {
            format!("map of {}", type_of(&schema["additionalProperties"]))
        }
        other => other.to_string(),
    };
    let choices: Vec<String> = match (&schema["anyOf"], &schema["type"]) {
        (Value::Array(schemas), _) => schemas.iter().map(type_of).collect(),
        (_, Value::Array(names)) => names.iter().map(named).collect(),
        (_, Value::Null) => vec![object_name(schema).unwrap_or_else(|| "any".to_string())],
        (_, name) => vec![named(name)],
    };
    choices.join(" or ")
}

/// The parameters of an operation, without the many filters that it shares with the list of jobs.
fn own_parameters(route: &Route) -> Vec<&'static Parameter> {
    let list = ROUTES.iter().find(|route| route.operation == Operation::ListJobs);
    let has_filters = route.parameters.iter().any(|parameter| parameter.name == "cause");
    let is_bulk = has_filters && route.operation != Operation::ListJobs;
    let shared = list.filter(|_| is_bulk).map(|list| list.parameters).unwrap_or_default();
    route
        .parameters
        .iter()
        .filter(|parameter| parameter.name == "after" || !shared.contains(parameter))
        .collect()
}

/// The names of the placeholders in a path.
fn placeholders(route: &Route) -> impl Iterator<Item = &'static str> {
    route
        .path
        .split('/')
        .filter_map(|part| Some(part.strip_prefix('{')?.strip_suffix('}')?.trim_start_matches('*')))
}

/// Returns true if the page has a button for this operation. `/stop` and the stream of a channel are a `GET` too, but no read.
fn is_read(route: &Route) -> bool {
    route.method == "GET" && !matches!(route.operation, Operation::ToggleStop | Operation::ConnectChannel)
}

/// `GET /docs/{operation}`: leads to the request that a form of the page describes. Empty fields are left out.
pub(crate) async fn send(
    Path(operation): Path<String>,
    Query(fields): Query<Vec<(String, String)>>,
) -> Shown {
    let route = ROUTES.iter().find(|route| is_read(route) && format!("{:?}", route.operation) == operation);
    let route = route.ok_or_else(|| {
        PageError::new(404, "There is no such page", "Only read requests can be sent from here.")
    })?;
    let (mut path, mut query) = (route.path.replace('*', ""), Serializer::new(String::new()));
    for (name, value) in fields.iter().filter(|(_, value)| !value.is_empty()) {
        if placeholders(route).any(|placeholder| placeholder == name) {
            path = path.replace(&format!("{{{name}}}"), &encoded(value));
        } else {
            query.append_pair(name, value);
        }
    }
    redirect(format!("{path}?{}", query.finish()).trim_end_matches('?'))
}

/// Splits a description at its backquotes: each part, and whether it is code.
fn parts(text: &str) -> impl Iterator<Item = (&str, bool)> {
    text.split('`').zip([false, true].into_iter().cycle())
}
