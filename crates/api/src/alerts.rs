//! Alerts tell the admin when a problem of the cluster begins and ends. This file has their routes.
//!
//! ```text
//!   Status::problems ─▶ Tracker ─ begun, ended ─▶ Record ─ pending ─▶ Outbox ─▶ Receiver ═▶ chat, mail
//!                                                   └─▶ log, for the next leader
//! ```

mod config;
mod mail;
mod majority;
mod message;
mod outbox;
mod receiver;
mod record;
mod store;
#[cfg(test)]
mod tests;
mod tracker;
mod watcher;

use std::time::Duration;

use api_types::{AlertFields, AlertReceiver, Alerts};
use axum::body::Body;
use futures_util::future::join_all;
use http_service::{Problem, ProblemKind};
use master::Ledger;
use node_services::admission::secrets::confirmed_ledger;
use protocol::secret::{ALERT_RECORD, ALERTS, ALERTS_LEVEL};

use self::config::Config;
use self::message::{Message, Origin};
use self::record::Record;
pub(crate) use self::watcher::watch;
use crate::cluster::nodes;
use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::response::{self, Reply};
use crate::http::{body, peers};
use crate::limits::{CONFIRM_PATIENCE, SMALL_BODY_BYTES};

/// A test must end before the node that has forwarded it gives up.
const TEST_TIMEOUT: Duration = Duration::from_secs(8);

/// `GET /alerts`.
pub(crate) async fn get(context: ApiContext) -> Reply {
    let ledger = context.newest_view(CONFIRM_PATIENCE).await?.ledger;
    let config = Config::read(&context, &ledger).await?;
    shown(&context, &ledger, config).await
}

/// `PUT /alerts`.
pub(crate) async fn set(context: ApiContext, call: Call, body: Body) -> Reply {
    let given = body::json(&body::read(call.headers(), body, "body", SMALL_BODY_BYTES).await?)?;
    // The parser's own error would repeat the value, which may be a password.
    let rule =
        "takes only webhook, the texts smtp, password, from and heartbeat, and the lists mail and ignore";
    let given: AlertFields = serde_json::from_value(given).map_err(|_| Problem::invalid("body", rule))?;
    let ledger = confirmed_ledger(&context).await?;
    if ledger.level() < ALERTS_LEVEL {
        return Err(Problem::invalid("alerts", "work only after all nodes are updated").not_accepted());
    }
    let fields = config::merge(store::read(&context, &ledger, ALERTS).await?, given);
    let config = Config::parse(&fields)?;
    if config.receivers.is_empty() {
        return Err(Problem::invalid("alerts", "need a webhook, a mail address or a heartbeat address"));
    }
    for receiver in &config.receivers {
        receiver
            .check_allowed(&context.node.settings)
            .map_err(|why| Problem::invalid(receiver.kind(), why))?;
    }
    store::write(&context, ALERTS, &fields).await?;
    shown(&context, &ledger, config).await
}

/// `DELETE /alerts`.
pub(crate) async fn remove(context: ApiContext, call: Call) -> Reply {
    let ledger = confirmed_ledger(&context).await?;
    // Removing everything needs no key.
    let fields = match call.get("only") {
        Some(part) => config::without(store::read(&context, &ledger, ALERTS).await?, part)?,
        None => AlertFields::default(),
    };
    let config = Config::parse(&fields)?;
    if config.receivers.is_empty() {
        store::remove(&context, &ledger, ALERTS).await?;
    } else {
        store::write(&context, ALERTS, &fields).await?;
    }
    shown(&context, &ledger, config).await
}

/// `POST /nodes/{name}/alerts/test`: that node calls each receiver once.
pub(crate) async fn test(context: ApiContext, call: Call) -> Reply {
    let view = context.newest_view(CONFIRM_PATIENCE).await?;
    let name = call.node(call.name());
    if !nodes::is_self(&context, name) {
        let member = nodes::member_named(&view, name)?;
        if view.replicas.as_ref().is_some_and(|replicas| !replicas.contains(&member.id)) {
            return Err(Problem::invalid("name", "is not a replica, and sends no alerts"));
        }
        return peers::forward(&context, &member.http, &call).await;
    }
    let config = Config::read(&context, &view.ledger).await?;
    let Ok(_permit) = context.state.webhook_tests.try_acquire() else {
        return Err(Problem::new(ProblemKind::Full, "other tests are running; try again later"));
    };
    let settings = &context.node.settings;
    let message = Message::test(Origin::of(&context, &view));
    let calls: Vec<_> =
        config.receivers.iter().map(|receiver| receiver.send(settings, &message, TEST_TIMEOUT)).collect();
    let mut answer = Alerts::default();
    for (receiver, result) in config.receivers.iter().zip(join_all(calls).await) {
        let error = result.err().map(|failure| failure.text);
        answer.receivers.push(AlertReceiver { error, ..receiver.shown() });
    }
    Ok(response::json(&answer))
}

async fn shown(context: &ApiContext, ledger: &Ledger, config: Config) -> Reply {
    if config.receivers.is_empty() {
        return Ok(response::json(&Alerts::default()));
    }
    let mut record: Record = store::read(context, ledger, ALERT_RECORD).await.unwrap_or_default();
    record.follow(&config);
    let mut receivers = Vec::new();
    for receiver in &config.receivers {
        let id = receiver.id();
        let error = record.errors.get(&id).cloned();
        receivers.push(AlertReceiver { pending: record.pending_for(&id).len(), error, ..receiver.shown() });
    }
    Ok(response::json(&Alerts { receivers, ignore: config.ignore, open: record.open }))
}
