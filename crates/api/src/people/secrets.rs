//! `/secrets`: this node encrypts a value before it goes to the leader. No answer has a value, not even an error.

use axum::body::Body;
use http_service::{Problem, ProblemKind};
use node::SecretsKey;
use node_services::admission::secrets::{confirmed_ledger, unknown};
use protocol::Request;
use protocol::limits::{JSON_BODY_BYTES, SUBMITTER_BYTES};
use protocol::secret::{LEAST_VALUE_BYTES, SecretChange, SecretName, VALUE_BYTES, check_name};

use super::unusable_secrets;
use crate::context::ApiContext;
use crate::http::body;
use crate::http::call::Call;
use crate::http::response::{self, Reply};
use crate::limits::CONFIRM_PATIENCE;

/// `GET /secrets`: those of the caller, and for an admin those of all.
pub(crate) async fn list(context: ApiContext, call: Call) -> Reply {
    if let Some(asked) = call.get("submitter") {
        call.caller().check_owner("the submitter is", asked)?;
    }
    let owner = call.get("submitter").or(call.caller().only_submitter());
    let ledger = context.newest_view(CONFIRM_PATIENCE).await?.ledger;
    let unusable = unusable_secrets::find(&context, &ledger, owner).await;
    let mut items = Vec::new();
    for (name, secret) in
        ledger.user_secrets().filter(|(name, _)| owner.is_none_or(|owner| owner == name.owner))
    {
        let mut item = shown(name, secret.set_ms);
        item.unusable = unusable.names.binary_search(name).is_ok();
        items.push(item);
    }
    Ok(response::json(&api_types::Secrets { items, warnings: unusable.warnings }))
}

/// `PUT /secrets/{name}`.
pub(crate) async fn set(context: ApiContext, call: Call, body: Body) -> Reply {
    let name = named(&call)?;
    let given = body::json(&body::read(call.headers(), body, "body", JSON_BODY_BYTES).await?)?;
    let value =
        given.as_object().filter(|fields| fields.len() == 1).and_then(|fields| fields.get("value")?.as_str());
    let value = value.ok_or_else(|| Problem::invalid("body", r#"must be {"value": "TEXT"}"#))?;
    check_value(value).map_err(|detail| Problem::invalid("value", detail))?;
    let settings = &context.node.settings;
    let key = SecretsKey::read(settings.secrets_key_file.as_deref()).map_err(|why| {
        Problem::new(
            ProblemKind::Invalid,
            format!("the node {} cannot encrypt secrets: {why}", settings.name),
        )
    })?;
    let ciphertext = key.encrypt(&name, value);
    let ciphertext = ciphertext
        .ok_or_else(|| Problem::new(ProblemKind::Internal, "the system gives no random numbers"))?;
    confirmed_ledger(&context).await?;
    let answer = shown(&name, system::clock::wall_ms());
    context.request(Request::Secret(SecretChange { name, ciphertext: Some(ciphertext) })).await?;
    Ok(response::json(&answer))
}

/// `DELETE /secrets/{name}`.
pub(crate) async fn remove(context: ApiContext, call: Call) -> Reply {
    let (name, ledger) = (named(&call)?, confirmed_ledger(&context).await?);
    let secret =
        ledger.secret(&name).ok_or_else(|| Problem::new(ProblemKind::NotFound, unknown(&ledger, &name)))?;
    let answer = shown(&name, secret.set_ms);
    context.request(Request::Secret(SecretChange { name, ciphertext: None })).await?;
    Ok(response::json(&answer))
}

fn check_value(value: &str) -> Result<(), String> {
    match value.len() {
        ..LEAST_VALUE_BYTES => Err(format!(
            "must have at least {LEAST_VALUE_BYTES} bytes, because it is masked wherever a job prints it"
        )),
        bytes if bytes > VALUE_BYTES => Err(format!("has {bytes} bytes, the limit is {VALUE_BYTES}")),
        _ if value.contains('\0') => Err("must not contain NUL, which a variable cannot hold".into()),
        _ => Ok(()),
    }
}

fn named(call: &Call) -> Result<SecretName, Problem> {
    let owner = call.get("submitter").or(call.caller().name()).unwrap_or_default();
    if owner.len() > SUBMITTER_BYTES {
        return Err(Problem::invalid("submitter", format!("must have at most {SUBMITTER_BYTES} bytes")));
    }
    call.caller().check_owner("the submitter is", owner)?;
    check_name(call.name()).map_err(|detail| Problem::invalid("name", detail))?;
    Ok(SecretName::new(owner, call.name()))
}

fn shown(name: &SecretName, set_ms: u64) -> api_types::Secret {
    api_types::Secret {
        name: name.name.clone(),
        submitter: name.owner.clone(),
        set_at: text::text_of_time(set_ms),
        unusable: false,
    }
}
