//! The routes of alerts, and what the package `alerts` learns from this one.

use alerts::admin;
use api_types::{AlertFields, Status};
use axum::body::Body;
use futures_util::future::BoxFuture;
use http_service::{Problem, ProblemKind};
use node::NodeView;
use node_services::NodeClient;
use protocol::{Member, NodeId};

use crate::cluster::{contacts, nodes, status};
use crate::context::ApiContext;
use crate::http::call::Call;
use crate::http::response::{self, Reply};
use crate::http::{body, peers};
use crate::limits::{CONFIRM_PATIENCE, SMALL_BODY_BYTES};
use crate::schedules::outcomes;

/// `GET /alerts`.
pub(crate) async fn get(context: ApiContext) -> Reply {
    Ok(response::json(&admin::show(&context).await?))
}

/// `PUT /alerts`.
pub(crate) async fn set(context: ApiContext, call: Call, body: Body) -> Reply {
    let given = body::json(&body::read(call.headers(), body, "body", SMALL_BODY_BYTES).await?)?;
    // The parser's own error would repeat the value, which may be a password.
    let rule =
        "takes only webhook, the texts smtp, password, from and heartbeat, and the lists mail and ignore";
    let given: AlertFields = serde_json::from_value(given).map_err(|_| Problem::invalid("body", rule))?;
    Ok(response::json(&admin::set(&context, given).await?))
}

/// `DELETE /alerts`.
pub(crate) async fn remove(context: ApiContext, call: Call) -> Reply {
    Ok(response::json(&admin::remove(&context, call.get("only")).await?))
}

/// `POST /nodes/{name}/alerts/test`: that node calls one receiver or all.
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
    let Ok(_permit) = context.state.webhook_tests.try_acquire() else {
        return Err(Problem::new(ProblemKind::Full, "other tests are running; try again later"));
    };
    let position = call.number("receiver")?.map(|position| position as usize);
    Ok(response::json(&admin::test(&context, &view, position).await?))
}

/// Sends alerts until the process ends.
pub(crate) async fn watch(context: ApiContext) {
    alerts::Watcher::new(Box::new(context)).await.run().await;
}

impl alerts::Context for ApiContext {
    fn client(&self) -> &NodeClient {
        self
    }

    fn status<'a>(&'a self, view: &'a NodeView) -> BoxFuture<'a, Status> {
        Box::pin(status::read(self, view, None, usize::MAX))
    }

    fn set_failing_receivers(&self, kinds: Vec<String>) {
        *self.state.failing_receivers.lock() = kinds;
    }

    fn is_alive(&self, view: &NodeView, member: NodeId) -> bool {
        contacts::state(self, view, member).alive
    }

    fn has_outcome(&self, schedule: &str) -> bool {
        outcomes::known(self, schedule).result.is_some()
    }

    fn url_of(&self, member: &Member) -> String {
        self.state.client.url_of(&member.http)
    }
}
