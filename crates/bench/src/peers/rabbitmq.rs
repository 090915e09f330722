//! A RabbitMQ quorum queue. A publisher confirm corresponds to an accepted job, and a direct reply to its end.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::StreamExt as _;
use lapin::options::{
    BasicAckOptions, BasicConsumeOptions, BasicPublishOptions, BasicQosOptions, ConfirmSelectOptions,
    QueueDeclareOptions, QueueDeleteOptions,
};
use lapin::types::{AMQPValue, FieldTable, ShortString};
use lapin::{BasicProperties, Channel, Confirmation, Connection, ConnectionProperties, Consumer};
use tokio::task::JoinHandle;

use crate::limits::{DRAIN_TIMEOUT, POLL_INTERVAL};
use crate::load::{LoadSlot, per_second};
use crate::workloads::slots::payload;
use crate::{Result, StepError};

/// Number of connections. All slots share them, and each slot has its own channel.
const CONNECTIONS: usize = 4;
/// Maximum number of unconfirmed deliveries per worker.
const PREFETCH: u16 = 64;
/// Number of declared queues. Each gets a new name, because the name of a deleted queue stays in use for a moment. A queue
/// declared or consumed under that name may deliver nothing.
static QUEUES: AtomicU64 = AtomicU64::new(0);
const REPLY_QUEUE: &str = "amq.rabbitmq.reply-to";

/// Returns the name of the newest queue.
fn queue() -> ShortString {
    format!("bench-{}", QUEUES.load(Ordering::Relaxed)).into()
}

fn failed(why: impl std::fmt::Display) -> StepError {
    StepError::new("asking RabbitMQ", why)
}

/// Connections to a RabbitMQ cluster.
#[derive(Debug)]
pub(crate) struct RabbitMq {
    connections: Arc<[Connection]>,
}

impl RabbitMq {
    /// Connects to the nodes in turn. Queues are declared on the first node, which becomes their leader.
    pub(crate) async fn connect(addresses: &[String]) -> Result<Self> {
        let mut connections = Vec::new();
        for address in addresses.iter().cycle().take(CONNECTIONS) {
            let url = format!("amqp://guest:guest@{address}/%2f");
            connections
                .push(Connection::connect(&url, ConnectionProperties::default()).await.map_err(failed)?);
        }
        Ok(Self { connections: connections.into() })
    }

    /// Connects and creates an empty queue.
    pub(crate) async fn connect_empty(addresses: &[String]) -> Result<Self> {
        let rabbit = Self::connect(addresses).await?;
        rabbit.clear().await?;
        Ok(rabbit)
    }

    async fn channel(&self, slot: usize) -> Result<Channel> {
        let connection = self.connections.get(slot % CONNECTIONS).ok_or_else(|| failed("no connection"))?;
        connection.create_channel().await.map_err(failed)
    }

    /// Replaces the queue by an empty one.
    pub(crate) async fn clear(&self) -> Result<()> {
        let channel = self.channel(0).await?;
        channel.queue_delete(queue(), QueueDeleteOptions::default()).await.map_err(failed)?;
        QUEUES.fetch_add(1, Ordering::Relaxed);
        let mut arguments = FieldTable::default();
        arguments.insert("x-queue-type".into(), AMQPValue::LongString("quorum".into()));
        let options = QueueDeclareOptions { durable: true, ..QueueDeclareOptions::default() };
        channel.queue_declare(queue(), options, arguments).await.map_err(failed)?;
        Ok(())
    }

    /// Creates slots that publish a job and wait for its confirmation.
    pub(crate) async fn publishers(&self, count: usize, bytes: usize) -> Result<Vec<PublishSlot>> {
        let (mut slots, payload) = (Vec::new(), payload(bytes));
        for slot in 0..count {
            let channel = self.channel(slot).await?;
            channel.confirm_select(ConfirmSelectOptions::default()).await.map_err(failed)?;
            slots.push(PublishSlot {
                channel,
                queue: queue(),
                payload: payload.clone(),
                _connections: Arc::clone(&self.connections),
            });
        }
        Ok(slots)
    }

    /// Creates slots that publish a job and wait for a worker's reply.
    pub(crate) async fn requesters(&self, count: usize) -> Result<Vec<RequestSlot>> {
        let mut slots = Vec::new();
        for publish in self.publishers(count, 100).await? {
            let options = BasicConsumeOptions { no_ack: true, ..BasicConsumeOptions::default() };
            let replies =
                publish.channel.basic_consume(REPLY_QUEUE.into(), "".into(), options, FieldTable::default());
            let replies = replies.await.map_err(failed)?;
            slots.push(RequestSlot { publish, replies });
        }
        Ok(slots)
    }

    /// Starts workers. `done` counts the completed jobs.
    pub(crate) async fn workers(&self, count: usize, done: &Arc<AtomicU64>) -> Result<Vec<JoinHandle<()>>> {
        let mut workers = Vec::new();
        for slot in 0..count {
            let channel = self.channel(slot).await?;
            channel.basic_qos(PREFETCH, BasicQosOptions::default()).await.map_err(failed)?;
            let options = BasicConsumeOptions::default();
            let jobs = channel.basic_consume(queue(), "".into(), options, FieldTable::default()).await;
            workers.push(tokio::spawn(work(channel, jobs.map_err(failed)?, Arc::clone(done))));
        }
        Ok(workers)
    }

    /// Returns how many jobs per second the workers take from a queue with `jobs` jobs.
    pub(crate) async fn drain_rate(&self, jobs: u64, workers: usize) -> Result<u64> {
        let (done, began) = (Arc::new(AtomicU64::new(0)), Instant::now());
        let workers = self.workers(workers, &done).await?;
        while done.load(Ordering::Relaxed) < jobs {
            if began.elapsed() > DRAIN_TIMEOUT {
                return Err(failed("its queue is not empty in time"));
            }
            tokio::time::sleep(POLL_INTERVAL / 50).await;
        }
        let rate = per_second(jobs, began.elapsed());
        workers.iter().for_each(JoinHandle::abort);
        Ok(rate)
    }
}

/// Takes jobs and replies at once. An error ends the worker, because the measurement is over.
async fn work(channel: Channel, mut jobs: Consumer, done: Arc<AtomicU64>) {
    while let Some(Ok(job)) = jobs.next().await {
        if let Some(to) = job.properties.reply_to().clone() {
            let reply = channel.basic_publish(
                "".into(),
                to,
                BasicPublishOptions::default(),
                &job.data,
                BasicProperties::default(),
            );
            if reply.await.is_err() {
                return;
            }
        }
        if job.ack(BasicAckOptions::default()).await.is_err() {
            return;
        }
        done.fetch_add(1, Ordering::Relaxed);
    }
}

/// A slot that publishes jobs.
#[derive(Debug)]
pub(crate) struct PublishSlot {
    channel: Channel,
    queue: ShortString,
    payload: Bytes,
    /// A channel closes with its connection.
    _connections: Arc<[Connection]>,
}

impl PublishSlot {
    async fn publish(&self, properties: BasicProperties) -> Result<()> {
        let options = BasicPublishOptions::default();
        let to = self.queue.clone();
        let sent = self.channel.basic_publish("".into(), to, options, &self.payload, properties);
        match sent.await.map_err(failed)?.await.map_err(failed)? {
            Confirmation::Ack(_) => Ok(()),
            other => Err(failed(format!("it did not confirm: {other:?}"))),
        }
    }
}

impl LoadSlot for PublishSlot {
    async fn once(&mut self) -> Result<()> {
        self.publish(BasicProperties::default().with_delivery_mode(2)).await
    }
}

/// A slot that publishes jobs and waits for replies.
#[derive(Debug)]
pub(crate) struct RequestSlot {
    publish: PublishSlot,
    replies: Consumer,
}

impl LoadSlot for RequestSlot {
    async fn once(&mut self) -> Result<()> {
        let properties = BasicProperties::default().with_delivery_mode(2).with_reply_to(REPLY_QUEUE.into());
        self.publish.publish(properties).await?;
        match tokio::time::timeout(Duration::from_secs(30), self.replies.next()).await {
            Ok(Some(Ok(_))) => Ok(()),
            _ => Err(failed("no reply came")),
        }
    }
}
