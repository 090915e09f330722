//! `status --verify`: checks whether all replicas have the same ledger.

use std::time::Duration;

use api_types::{Digest, Nodes};
use http_service::ApiRequest;
use serde_json::{Value, json};

use crate::requests::client::Client;
use crate::terminal::exit::{Exit, Failure, Outcome};
use crate::terminal::output;

/// The digest of one node's ledger, or the reason why there is none.
struct NodeDigest {
    node: String,
    digest: Result<String, String>,
}

/// Compares all ledgers at the highest index that any node had applied at the beginning.
pub(crate) async fn run(client: &Client) -> Outcome {
    let mut nodes = client.get::<Nodes>("/api/v1/nodes").await?.items;
    let members = nodes.len();
    nodes.retain(|node| node.replica != Some(false));
    let path = |name: &str| format!("{}/digest", super::nodes::node_path(name));
    let mut index = 0;
    for node in nodes.iter().filter(|node| node.alive) {
        // A node without an answer is reported below.
        index = index.max(client.get::<Digest>(&path(&node.name)).await.map_or(0, |digest| digest.index));
    }
    let mut digests = Vec::new();
    for node in nodes {
        // The asked node waits for the named one, so a late answer is no reason for a notice about it.
        let (name, path) = (&node.name, format!("{}?index={index}", path(&node.name)));
        let digest =
            match client.api.json::<Digest>(ApiRequest::get(&path).with_wait(Duration::from_secs(1))).await {
                Ok(answer) => Ok(answer.digest),
                Err(error) if node.alive => Err(error.to_string()),
                Err(error) => Err(format!(
                    "{error}; it is silent: start it, or remove it with `understudy forget {name}`"
                )),
            };
        digests.push(NodeDigest { node: node.name, digest });
    }
    let same = are_equal(&digests);
    if client.json {
        let shown = |entry: &NodeDigest| match &entry.digest {
            Ok(digest) => json!({"node": entry.node, "digest": digest}),
            Err(why) => json!({"node": entry.node, "error": why}),
        };
        output::json(
            &json!({"index": index, "same": same, "nodes": digests.iter().map(shown).collect::<Vec<Value>>()}),
        )?;
    } else {
        for entry in &digests {
            let what = match &entry.digest {
                Ok(digest) => output::safe(digest),
                Err(why) => format!("no answer: {}", output::safe(why)),
            };
            output::line(&format!("{} at index {index}: {what}", output::safe(&entry.node)))?;
        }
    }
    if same {
        output::print_notice(if digests.len() == members {
            "all nodes hold the same ledger"
        } else {
            "all replicas hold the same ledger; workers keep none"
        });
        return Ok(Exit::Ok);
    }
    let has_all = digests.iter().all(|entry| entry.digest.is_ok());
    Err(Failure::error(if has_all { "the ledgers differ" } else { "not every node answered" }))
}

fn are_equal(digests: &[NodeDigest]) -> bool {
    let first = digests.first().and_then(|entry| entry.digest.as_ref().ok());
    first.is_some() && digests.iter().all(|entry| entry.digest.as_ref().ok() == first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_that_differs_or_says_nothing_is_enough() {
        let entry = |digest: Result<&str, &str>| NodeDigest {
            node: "n".into(),
            digest: digest.map(String::from).map_err(String::from),
        };
        assert!(are_equal(&[entry(Ok("a")), entry(Ok("a"))]));
        assert!(!are_equal(&[entry(Ok("a")), entry(Ok("b"))]));
        assert!(!are_equal(&[entry(Ok("a")), entry(Err("away"))]));
        assert!(!are_equal(&[entry(Err("away")), entry(Err("away"))]) && !are_equal(&[]));
    }
}
