//! Turns messages of an AMQP 0-9-1 queue (RabbitMQ) into jobs of the cluster. A message is acknowledged when its job has ended.
//!
//! ```text
//!   queue ──delivery──▶ AmqpConsumer ──▶ MessageHandler ──HTTP──▶ job on any node … its end
//!                        ▲  │              ├─ succeeded ─▶ (reply_to) ─▶ acknowledged
//!        slots of nodes ─┘  │              └─ failed ────▶ dead letter ─▶ acknowledged, or rejected
//!        (limit at once)    └─ disconnected: unacknowledged messages are delivered again and find the same jobs
//! ```
//! A message with a `message-id` becomes one job however often it is delivered, because the id determines the job's key. A
//! message without an id is only recognized by the bridge process that submitted its job.

mod connection;
mod consumer;
mod discovery;
mod error;
mod keys;
mod message;
mod outcome;
mod prefetch;
mod publisher;
mod settings;

use std::sync::Arc;
use std::time::Duration;

use http_service::ApiClient;

use crate::jobs::{JobRunner, LogFn};
use crate::limits;
use crate::notice::RepeatedNotice;
use crate::stop::StopSignal;
use consumer::{AmqpConsumer, ConsumerEnd};
use keys::ReturnedKeys;
use message::MessageHandler;

pub use discovery::ServiceDiscovery;
pub use error::AmqpError;
pub use settings::AmqpSettings;

/// Serves the queue until `stop` is signalled, then lets open messages finish for up to ten seconds. Returns how many messages
/// went back to the queue before their jobs ended. Needs a tokio runtime with time and I/O.
///
/// # Errors
/// [`AmqpError`] if a retry cannot help. An unreachable server or cluster is not an error: the bridge retries without a limit.
pub async fn run(
    settings: &AmqpSettings,
    api: ApiClient,
    stop: &StopSignal,
    log: LogFn,
) -> Result<usize, AmqpError> {
    let jobs = Arc::new(JobRunner::new(api, LogFn::clone(&log)));
    let (watcher, limit) = prefetch::watch(Arc::clone(&jobs), settings);
    let returned = Arc::<ReturnedKeys>::default();
    let mut pause = Duration::from_millis(limits::AMQP_PAUSE_MS);
    let connection_notice = RepeatedNotice::new(LogFn::clone(&log));
    let left = loop {
        let opened = tokio::select! {
            () = stop.signalled(1) => break 0,
            opened = AmqpConsumer::open(settings, &limit) => opened,
        };
        let why = match opened {
            Ok(consumer) => {
                log(&format!("takes messages from {} for class {}", settings.queue, settings.class));
                pause = Duration::from_millis(limits::AMQP_PAUSE_MS);
                connection_notice.clear();
                let (jobs, returned) = (Arc::clone(&jobs), Arc::clone(&returned));
                let publish_notice = RepeatedNotice::new(LogFn::clone(&log));
                let handler = Arc::new(MessageHandler::new(settings, jobs, returned, publish_notice));
                match consumer.serve(&handler, limit.clone(), stop).await {
                    ConsumerEnd::Stopped { left } => break left,
                    ConsumerEnd::Broken(why) => why,
                }
            }
            Err(AmqpError::Queue(why)) => return Err(AmqpError::Queue(why)),
            Err(why) => why,
        };
        connection_notice.log(&format!("goes on trying: {why}"));
        tokio::select! {
            () = stop.signalled(1) => break 0,
            () = tokio::time::sleep(pause) => {}
        }
        pause = (pause * 2).min(Duration::from_millis(limits::AMQP_PAUSE_MAX_MS));
    };
    watcher.abort();
    Ok(left)
}
