//! etcd over gRPC. Putting a new key corresponds to an accepted job. The slots of a node share a connection. The protocol needs
//! only two fields of one message, so they are encoded by hand.

use bytes::{BufMut as _, Bytes, BytesMut};
use hyper::{Method, Request};
use serde_json::Value;

use super::Peer;
use crate::http1::HttpConnection;
use crate::http2::Http2Connection;
use crate::load::LoadSlot;
use crate::workloads::slots::payload;
use crate::{Result, StepError};

/// A slot that puts new keys one after the other.
#[derive(Debug)]
pub(crate) struct PutSlot {
    node: Http2Connection,
    target: String,
    keys: String,
    value: Bytes,
    put: u64,
}

fn failed(why: impl std::fmt::Display) -> StepError {
    StepError::new("asking etcd", why)
}

impl PutSlot {
    /// Creates slots that use the nodes in turn. Slots of the same node share a connection.
    pub(crate) async fn connect(addresses: &[String], count: usize, bytes: usize) -> Result<Vec<Self>> {
        let mut nodes = Vec::new();
        for address in addresses {
            nodes.push((address, Http2Connection::connect(address).await?));
        }
        // A unique prefix, so that no key of an earlier run is overwritten.
        let run = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).map_err(failed)?;
        let value = payload(bytes);
        let slot = |(slot, (address, node)): (usize, &(&String, Http2Connection))| Self {
            node: node.clone(),
            target: format!("http://{address}/etcdserverpb.KV/Put"),
            keys: format!("/jobs/{address}/{}/{slot:05}", run.as_micros()),
            value: value.clone(),
            put: 0,
        };
        Ok((0..count).zip(nodes.iter().cycle()).map(slot).collect())
    }
}

impl LoadSlot for PutSlot {
    async fn once(&mut self) -> Result<()> {
        self.put += 1;
        let key = format!("{}/{:09}", self.keys, self.put);
        let request = Request::builder()
            .method(Method::POST)
            .uri(&self.target)
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(())
            .map_err(failed)?;
        let response = self.node.send(request, grpc_message(key.as_bytes(), &self.value)).await?;
        match response.headers().get("grpc-status") {
            Some(status) if status == "0" => Ok(()),
            other => Err(failed(format!("a put ended with status {other:?}"))),
        }
    }
}

/// Encodes a gRPC message: a flag for no compression, the length and the two fields.
fn grpc_message(key: &[u8], value: &[u8]) -> Bytes {
    let mut message = BytesMut::with_capacity(key.len() + value.len() + 16);
    for (tag, field) in [(0x0a, key), (0x12, value)] {
        message.put_u8(tag);
        let mut length = field.len();
        while length >= 0x80 {
            message.put_u8((length & 0x7f) as u8 | 0x80);
            length >>= 7;
        }
        message.put_u8(length as u8);
        message.put_slice(field);
    }
    let mut frame = BytesMut::with_capacity(message.len() + 5);
    frame.put_u8(0);
    frame.put_u32(message.len() as u32);
    frame.extend_from_slice(&message);
    frame.freeze()
}

/// Deletes all keys of earlier runs and their history.
pub(crate) async fn clear(peer: &Peer) -> Result<()> {
    let address = peer.addresses.first().map_or("", String::as_str);
    // The key range from `/jobs/` to `/jobs0`, in base64.
    let deleted = post(address, "/v3/kv/deleterange", r#"{"key":"L2pvYnMv","range_end":"L2pvYnMw"}"#).await?;
    let compaction = format!(r#"{{"revision":{},"physical":true}}"#, deleted["header"]["revision"]);
    post(address, "/v3/kv/compaction", &compaction).await.map(drop)
}

/// Returns the index of the leader.
pub(crate) async fn leader(peer: &Peer) -> Result<usize> {
    for (index, address) in peer.addresses.iter().enumerate() {
        let status = post(address, "/v3/maintenance/status", "{}").await?;
        if status["leader"].is_string() && status["leader"] == status["header"]["member_id"] {
            return Ok(index);
        }
    }
    Err(failed("none of its nodes leads"))
}

async fn post(address: &str, path: &str, json: &str) -> Result<Value> {
    let body = Some(("application/json", Bytes::from(json.to_owned())));
    let (status, response) = HttpConnection::connect(address).await?.send(Method::POST, path, body).await?;
    if !status.is_success() {
        return Err(failed(format!("{path} was answered with {status}")));
    }
    serde_json::from_slice(&response).map_err(failed)
}
