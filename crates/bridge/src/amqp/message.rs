//! Handles one message from its delivery to its acknowledgement.

use std::sync::Arc;

use api_types::JobFields;
use lapin::BasicProperties;
use lapin::message::Delivery;
use lapin::options::{BasicAckOptions, BasicRejectOptions};
use lapin::types::ShortString;

use super::AmqpSettings;
use super::keys::{JobKey, ReturnedKeys, id_of};
use super::outcome::MessageResult;
use super::publisher::{OutgoingMessage, Publisher};
use crate::jobs::{JobRefused, JobRunner};
use crate::notice::RepeatedNotice;

/// What all messages of one connection share.
pub(super) struct MessageHandler {
    jobs: Arc<JobRunner>,
    returned: Arc<ReturnedKeys>,
    publisher: Publisher,
    queue: String,
    class: String,
    dead_letter_queue: Option<String>,
    replies: bool,
}

impl MessageHandler {
    pub(super) fn new(
        settings: &AmqpSettings,
        jobs: Arc<JobRunner>,
        returned: Arc<ReturnedKeys>,
        notice: RepeatedNotice,
    ) -> Self {
        let publisher = Publisher::new(settings, notice);
        let AmqpSettings { queue, class, dead_letter_queue, replies, .. } = settings.clone();
        Self { jobs, returned, publisher, queue, class, dead_letter_queue, replies }
    }

    /// Runs the message's job, then replies and acknowledges. An error means
    /// that the connection failed: the server delivers the message again.
    pub(super) async fn handle(self: Arc<Self>, delivery: Delivery) -> lapin::Result<()> {
        let key = JobKey::of(&self.queue, &delivery, &self.returned);
        let (result, output) = match &key {
            Ok(key) => self.run_job(&delivery, key.as_str()).await,
            Err(error) => (MessageResult::refused("key", &error.to_string()), Vec::new()),
        };
        if let Some(to) = delivery.properties.reply_to().clone().filter(|_| self.replies) {
            self.reply(&delivery, to, &result, &output).await;
        }
        match &self.dead_letter_queue {
            _ if result.has_succeeded() => delivery.ack(BasicAckOptions::default()).await?,
            Some(dead_letter_queue) => {
                let properties = result.dead_letter_properties(&delivery.properties);
                let queue = dead_letter_queue.as_str().into();
                let message = OutgoingMessage { queue, body: &delivery.data, properties, mandatory: true };
                self.publisher.publish(&message).await;
                delivery.ack(BasicAckOptions::default()).await?
            }
            // The server moves a rejected message to the queue's own dead-letter exchange, if it has one.
            None => delivery.reject(BasicRejectOptions { requeue: false }).await?,
        };
        if let Ok(key) = key {
            key.acknowledged();
        }
        Ok(())
    }

    async fn run_job(&self, delivery: &Delivery, key: &str) -> (MessageResult, Vec<u8>) {
        let mut job = JobFields::new(&self.class, delivery.data.clone());
        job.labels.insert("queue".into(), self.queue.clone());
        job.labels
            .extend(id_of(delivery).filter(|id| !id.contains('\0')).map(|id| ("message".into(), id.into())));
        // If a signal ended the consumer, the job is retried as after any other failure.
        job.retry.on = Some(["exit", "signal", "timeout"].map(String::from).into());
        let mut ended = self.jobs.run(key, &job).await;
        if ended.as_ref().is_err_and(|refused| refused.name == "key-reused") {
            // An earlier version may have submitted this key without a `retry` field.
            job.retry.on = None;
            ended = self.jobs.run(key, &job).await;
        }
        match ended {
            Ok(job) => (MessageResult::of(&job), job.output().unwrap_or_default()),
            Err(JobRefused { name, text }) => (MessageResult::refused(&name, &text), Vec::new()),
        }
    }

    async fn reply(&self, delivery: &Delivery, to: ShortString, result: &MessageResult, output: &[u8]) {
        let mut properties = result.add_to(BasicProperties::default());
        if let Some(id) =
            delivery.properties.correlation_id().clone().or(delivery.properties.message_id().clone())
        {
            properties = properties.with_correlation_id(id);
        }
        // The receiver of the reply may be gone.
        self.publisher
            .publish(&OutgoingMessage { queue: to, body: output, properties, mandatory: false })
            .await;
    }
}
