//! Finds the log store: the one that the settings name, the one in this node, or one in another member.

use http_service::{Problem, ProblemKind};
use logdb::{EmbeddedStore, LOG_FOLDER, LogStoreClient, NodeAddress};
use node::NodeView;
use node::settings::LOG_STORE_HEADER;

use crate::cluster::contacts;
use crate::context::ApiContext;
use crate::limits::LOG_SOURCES_PAUSE;

pub(super) enum Store<'a> {
    Remote(Box<LogStoreClient>),
    Embedded(&'a EmbeddedStore),
}

impl<'a> Store<'a> {
    pub(super) async fn find(context: &'a ApiContext) -> Result<Self, Problem> {
        let away = |detail: String| Problem::new(ProblemKind::LogStoreUnavailable, detail);
        if let Some(store) = &context.state.log_store {
            return Ok(Self::Remote(Box::new(store.clone())));
        }
        if context.node.settings.keeps_logs {
            let store = embedded(context).await.as_ref().map_err(|why| away(why.clone()))?;
            // A store that cannot write would hide the newest lines.
            return store.trouble().map_or(Ok(Self::Embedded(store)), |why| Err(away(why)));
        }
        let view = context.view().await?;
        let keepers = view.roster.iter().filter(|node| node.offer.headers.contains_key(LOG_STORE_HEADER));
        let keepers = keepers.filter(|node| node.id != view.node).filter_map(|node| view.member(node.id));
        let Some(keeper) = keepers.min_by_key(|member| member.number) else {
            let detail = "this node knows no log store: start it with --logdb, or ask /api/v1/logs/recent";
            return Err(Problem::new(ProblemKind::NotFound, detail));
        };
        if !contacts::state(context, &view, keeper.id).alive {
            return Err(away(format!("the log store on {} does not answer", keeper.name)));
        }
        let stopped = context.node.handle.stop_switch.watch();
        let client = LogStoreClient::of_member(&keeper.http, context.state.client.clone(), stopped);
        Ok(Self::Remote(Box::new(client)))
    }
}

async fn embedded(context: &ApiContext) -> &Result<EmbeddedStore, String> {
    let open = async {
        let settings = &context.node.settings;
        let (folder, stopped) = (settings.data.join(LOG_FOLDER), context.node.handle.stop_switch.watch());
        EmbeddedStore::open(&folder, &settings.security, stopped).await.map_err(|error| error.to_string())
    };
    context.state.embedded_store.get_or_init(|| open).await
}

/// Runs the log store if this node has one, until the process ends. Jobs do not depend on it.
pub(crate) async fn watch(context: ApiContext) {
    if !context.node.settings.keeps_logs {
        return;
    }
    let store = match embedded(&context).await {
        Ok(store) => store,
        Err(why) => {
            tracing::warn!(name: "log", "{why}; searches find only the newest lines");
            return;
        }
    };
    loop {
        if let Ok(view) = context.view().await {
            store.set_nodes(addresses(&context, &view));
        }
        tokio::time::sleep(LOG_SOURCES_PAUSE).await;
    }
}

/// The members that this node knows, in the order of joining.
pub(super) fn addresses(context: &ApiContext, view: &NodeView) -> Vec<NodeAddress> {
    let mut members: Vec<_> = view.members().collect();
    members.sort_by_key(|member| member.number);
    let mut nodes = Vec::new();
    for member in members {
        nodes.push(NodeAddress {
            name: member.name.clone(),
            url: context.state.client.url_of(&member.http),
            is_alive: contacts::state(context, view, member.id).alive,
        });
    }
    nodes
}
