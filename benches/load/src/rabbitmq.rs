//! The workloads for RabbitMQ: persistent messages in one quorum queue, with publisher confirms.
//!
//! The clients are structured like raftq's, and as RabbitMQ's manual recommends. All loops share one channel, on which
//! many confirms are outstanding. One consumer on a separate connection has a prefetch count of one per loop.
//! Only independent workers have a connection each.

use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use futures::StreamExt;
use lapin::{
    BasicProperties, Channel, Connection, ConnectionProperties, Consumer,
    options::{
        BasicAckOptions, BasicConsumeOptions, BasicPublishOptions, BasicQosOptions, ConfirmSelectOptions,
        QueueDeclareOptions, QueueDeleteOptions,
    },
    types::{AMQPValue, FieldTable},
};
use tokio::sync::Semaphore;

use crate::{
    LoadConfig, PAYLOAD_BYTES, Workload,
    closed_loop::{self, Operation, Summary},
};

const QUEUE: &str = "raftq-load";
const REPLICAS: i32 = 3;
const DELIVERY_MODE_PERSISTENT: u8 = 2;
const REPLY_SUCCESS: u16 = 200;

#[derive(Clone)]
struct Publisher {
    channel: Channel,
    /// Receives a permit for each message that the consumer handles. Absent if there is no consumer.
    handled_messages: Option<Arc<Semaphore>>,
}

impl Publisher {
    async fn publish(&self) -> Result<()> {
        let options = BasicPublishOptions::default();
        let payload = [b'x'; PAYLOAD_BYTES];
        let properties = BasicProperties::default().with_delivery_mode(DELIVERY_MODE_PERSISTENT);
        let confirmation = self.channel.basic_publish("".into(), QUEUE.into(), options, &payload, properties).await?;
        ensure!(confirmation.await?.is_ack(), "RabbitMQ rejected the message");
        Ok(())
    }
}

impl Operation for Publisher {
    async fn perform(&mut self) -> Result<()> {
        self.publish().await.context("cannot publish a message")?;
        if let Some(handled_messages) = &self.handled_messages {
            handled_messages.acquire().await?.forget();
        }
        Ok(())
    }
}

/// A loop with its own connection, which publishes a message and then handles one.
struct IndependentWorker {
    publisher: Publisher,
    consumer: Consumer,
    _connection: Connection,
}

impl IndependentWorker {
    async fn connect(address: &str) -> Result<Self> {
        let connection = connect(address).await?;
        let channel = connection.create_channel().await?;
        channel.confirm_select(ConfirmSelectOptions::default()).await?;
        let consumer = subscribe(&channel, 1).await?;
        Ok(Self { publisher: Publisher { channel, handled_messages: None }, consumer, _connection: connection })
    }
}

impl Operation for IndependentWorker {
    async fn perform(&mut self) -> Result<()> {
        self.publisher.perform().await?;
        let delivery = self.consumer.next().await.context("cannot consume messages: the consumer was canceled")??;
        delivery.ack(BasicAckOptions::default()).await?;
        Ok(())
    }
}

/// Creates a queue, measures it and deletes it.
pub async fn measure(config: &LoadConfig) -> Result<Summary> {
    let connection = connect(&config.address).await?;
    let channel = connection.create_channel().await?;
    declare_queue(&channel).await?;
    channel.confirm_select(ConfirmSelectOptions::default()).await?;

    let publisher = Publisher { channel: channel.clone(), handled_messages: None };
    let summary = match config.workload {
        Workload::Submit => closed_loop::run(config, vec![publisher; config.concurrency.into()]).await?,
        Workload::Complete => measure_with_consumer(config, publisher).await?,
        Workload::Workers => measure_independent_workers(config).await?,
    };

    channel.queue_delete(QUEUE.into(), QueueDeleteOptions::default()).await.context("cannot delete the queue")?;
    connection.close(REPLY_SUCCESS, "".into()).await?;
    Ok(summary)
}

async fn measure_with_consumer(config: &LoadConfig, mut publisher: Publisher) -> Result<Summary> {
    let handled_messages = Arc::new(Semaphore::new(0));
    publisher.handled_messages = Some(Arc::clone(&handled_messages));
    tokio::select! {
        summary = closed_loop::run(config, vec![publisher; config.concurrency.into()]) => summary,
        ended = tokio::spawn(consume(config.address.clone(), config.concurrency, handled_messages)) => {
            ended?.context("cannot consume messages")?;
            bail!("cannot consume messages: the consumer was canceled");
        }
    }
}

async fn measure_independent_workers(config: &LoadConfig) -> Result<Summary> {
    let mut workers = Vec::new();
    for _ in 0..config.concurrency {
        workers.push(IndependentWorker::connect(&config.address).await?);
    }
    closed_loop::run(config, workers).await
}

async fn subscribe(channel: &Channel, prefetch_count: u16) -> Result<Consumer> {
    channel.basic_qos(prefetch_count, BasicQosOptions::default()).await?;
    let options = BasicConsumeOptions::default();
    Ok(channel.basic_consume(QUEUE.into(), "".into(), options, FieldTable::default()).await?)
}

/// Acknowledges the messages that have arrived together with one call, as a raftq worker batches its results.
async fn consume(address: String, prefetch_count: u16, handled_messages: Arc<Semaphore>) -> Result<()> {
    let connection = connect(&address).await?;
    let channel = connection.create_channel().await?;
    let consumer = subscribe(&channel, prefetch_count).await?;
    let mut batches = consumer.ready_chunks(prefetch_count.into());
    while let Some(mut deliveries) = batches.next().await {
        handled_messages.add_permits(deliveries.len());
        let last = deliveries.pop().context("a batch is never empty")??;
        last.ack(BasicAckOptions { multiple: true }).await?;
    }
    Ok(())
}

async fn connect(address: &str) -> Result<Connection> {
    let connection = Connection::connect(&format!("amqp://{address}/%2f"), ConnectionProperties::default()).await;
    connection.with_context(|| format!("cannot connect to RabbitMQ at {address}"))
}

/// Places the queue's leader on the connected node, so that no message takes an extra hop.
async fn declare_queue(channel: &Channel) -> Result<()> {
    let mut arguments = FieldTable::default();
    arguments.insert("x-queue-type".into(), AMQPValue::LongString("quorum".into()));
    arguments.insert("x-quorum-initial-group-size".into(), AMQPValue::LongInt(REPLICAS));
    arguments.insert("x-queue-leader-locator".into(), AMQPValue::LongString("client-local".into()));
    let options = QueueDeclareOptions::durable();
    channel.queue_declare(QUEUE.into(), options, arguments).await.context("cannot declare the queue")?;
    Ok(())
}
