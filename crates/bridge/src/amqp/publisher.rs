//! Publishes replies and dead letters over a connection of their own: a server that is short of
//! memory or disk stops reading from connections that publish, and acknowledgements would be stuck
//! there too. Each message under way has its own channel, because a refusal closes the channel.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use lapin::options::{BasicPublishOptions, ConfirmSelectOptions};
use lapin::types::ShortString;
use lapin::{BasicProperties, Channel, Confirmation, Connection};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use super::connection::{connect, ensure_queue};
use super::{AmqpError, AmqpSettings};
use crate::limits;
use crate::notice::RepeatedNotice;

/// Delivery mode with which the server stores the message on disk.
const PERSISTENT: u8 = 2;
/// Time after which a missing confirmation is checked for a blocked connection.
const SLOW: Duration = Duration::from_secs(5);

pub(super) struct Publisher {
    settings: AmqpSettings,
    /// Opened with the first message.
    connection: tokio::sync::Mutex<Option<Arc<Connection>>>,
    /// Open channels whose last message was confirmed.
    idle: Mutex<Vec<Channel>>,
    permits: Semaphore,
    notice: RepeatedNotice,
}

/// A message to publish.
pub(super) struct OutgoingMessage<'a> {
    pub(super) queue: ShortString,
    pub(super) body: &'a [u8],
    pub(super) properties: BasicProperties,
    /// If true, a missing queue is declared again. If false, the message is dropped when its queue is missing.
    pub(super) mandatory: bool,
}

impl Publisher {
    pub(super) fn new(settings: &AmqpSettings, notice: RepeatedNotice) -> Self {
        Self {
            settings: settings.clone(),
            connection: tokio::sync::Mutex::default(),
            idle: Mutex::default(),
            permits: Semaphore::new(limits::AMQP_PUBLISHED),
            notice,
        }
    }

    /// Returns when the server has confirmed the message. In a durable queue, the message is then on disk. Retries without a
    /// limit, so only the message that this one belongs to waits.
    pub(super) async fn publish(&self, message: &OutgoingMessage<'_>) {
        let mut pause = Duration::from_millis(limits::AMQP_PAUSE_MS);
        while let Err(why) = self.try_publish(message).await {
            self.notice.log(&format!("a message for {} waits: {why}", message.queue));
            sleep(pause).await;
            pause = (pause * 2).min(Duration::from_millis(limits::AMQP_PAUSE_MAX_MS));
        }
    }

    async fn try_publish(&self, message: &OutgoingMessage<'_>) -> Result<(), AmqpError> {
        let _permit = self.permits.acquire().await.map_err(AmqpError::server)?;
        let connection = self.connection().await?;
        let mut sent = pin!(self.send(&connection, message));
        loop {
            match timeout(SLOW, &mut sent).await {
                Ok(sent) => return sent,
                Err(_) if connection.status().blocked() => {
                    self.notice.log("replies and dead letters wait: the server is short of memory or disk");
                }
                Err(_) => {}
            }
        }
    }

    async fn send(&self, connection: &Connection, message: &OutgoingMessage<'_>) -> Result<(), AmqpError> {
        let channel = self.channel(connection).await?;
        let options = BasicPublishOptions { mandatory: message.mandatory, ..BasicPublishOptions::default() };
        let properties = message.properties.clone().with_delivery_mode(PERSISTENT);
        let queue = message.queue.clone();
        let sent = channel.basic_publish("".into(), queue, options, message.body, properties).await;
        let confirmed = sent.map_err(AmqpError::server)?.await.map_err(AmqpError::server)?;
        self.idle.lock().push(channel);
        match confirmed {
            Confirmation::Ack(None) | Confirmation::NotRequested => Ok(()),
            Confirmation::Ack(Some(_)) => {
                ensure_queue(connection, message.queue.as_str()).await?;
                Err(AmqpError::server("the queue was gone and is declared anew"))
            }
            Confirmation::Nack(_) => Err(AmqpError::server("the queue takes no more messages")),
        }
    }

    async fn connection(&self) -> Result<Arc<Connection>, AmqpError> {
        let mut current = self.connection.lock().await;
        if let Some(connection) = current.as_ref().filter(|connection| connection.status().connected()) {
            return Ok(Arc::clone(connection));
        }
        self.idle.lock().clear();
        let opened = Arc::new(connect(&self.settings).await?);
        *current = Some(Arc::clone(&opened));
        Ok(opened)
    }

    async fn channel(&self, connection: &Connection) -> Result<Channel, AmqpError> {
        let idle = self.idle.lock().pop();
        if let Some(channel) = idle.filter(|channel| channel.status().connected()) {
            return Ok(channel);
        }
        let channel = connection.create_channel().await.map_err(AmqpError::server)?;
        channel.confirm_select(ConfirmSelectOptions::default()).await.map_err(AmqpError::server)?;
        Ok(channel)
    }
}
