//! Connects to the server, which is looked up first if needed, and declares missing queues.

use std::time::Duration;

use lapin::options::QueueDeclareOptions;
use lapin::types::FieldTable;
use lapin::{Connection, ConnectionProperties, ErrorKind};
use tokio::time::timeout;

use super::{AmqpError, AmqpSettings};

/// Time limit for opening and for closing a connection.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn connect(settings: &AmqpSettings) -> Result<Connection, AmqpError> {
    let mut url = settings.url.clone();
    if let Some(discover) = &settings.discover {
        (url.authority.host, url.authority.port) = discover.find().await.map_err(AmqpError::Discover)?;
    }
    let connected = Connection::connect_uri(url, ConnectionProperties::default());
    let connected =
        timeout(CONNECT_TIMEOUT, connected).await.map_err(|_| AmqpError::server("no answer in time"))?;
    connected.map_err(AmqpError::server)
}

/// Declares the queue as durable if it does not exist. An existing queue keeps its properties.
pub(super) async fn ensure_queue(connection: &Connection, queue: &str) -> Result<(), AmqpError> {
    let check = QueueDeclareOptions { passive: true, ..QueueDeclareOptions::default() };
    // The server closes the channel if the queue does not exist, so the declaration below needs a new one.
    let channel = connection.create_channel().await.map_err(AmqpError::server)?;
    if channel.queue_declare(queue.into(), check, FieldTable::default()).await.is_ok() {
        return Ok(());
    }
    let channel = connection.create_channel().await.map_err(AmqpError::server)?;
    let create = QueueDeclareOptions { durable: true, ..QueueDeclareOptions::default() };
    let declared = channel.queue_declare(queue.into(), create, FieldTable::default()).await;
    declared.map(drop).map_err(|error| match error.kind() {
        // A soft error concerns this queue, not the connection.
        ErrorKind::ProtocolError(_) if error.is_amqp_soft_error() => {
            AmqpError::Queue(format!("{queue}: {error}"))
        }
        _ => AmqpError::server(error),
    })
}
