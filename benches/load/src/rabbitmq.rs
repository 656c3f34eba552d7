//! The workloads for RabbitMQ: persistent messages in one quorum queue, with publisher confirms.
//!
//! Each loop has its own channel. A loop that also consumes has a prefetch count of 1, which corresponds to one slot of a
//! raftq worker.

use anyhow::{Context, Result, ensure};
use futures::StreamExt;
use lapin::{
    BasicProperties, Channel, Connection, ConnectionProperties, Consumer,
    options::{
        BasicAckOptions, BasicConsumeOptions, BasicPublishOptions, BasicQosOptions, ConfirmSelectOptions,
        QueueDeclareOptions, QueueDeleteOptions,
    },
    types::{AMQPValue, FieldTable},
};

use crate::{
    LoadConfig, PAYLOAD_BYTES, Workload,
    closed_loop::{self, Operation, Summary},
};

const QUEUE: &str = "raftq-load";
const REPLICAS: i32 = 3;
/// AMQP applications multiplex their channels over a few connections.
const CONNECTIONS_MAX: u16 = 8;
const DELIVERY_MODE_PERSISTENT: u8 = 2;
const REPLY_SUCCESS: u16 = 200;

struct Publisher {
    channel: Channel,
    consumer: Option<Consumer>,
}

impl Publisher {
    async fn open(connection: &Connection, workload: Workload) -> Result<Self> {
        let channel = connection.create_channel().await?;
        channel.confirm_select(ConfirmSelectOptions::default()).await?;
        if workload == Workload::Submit {
            return Ok(Self { channel, consumer: None });
        }
        channel.basic_qos(1, BasicQosOptions::default()).await?;
        let options = BasicConsumeOptions::default();
        let consumer = channel.basic_consume(QUEUE.into(), "".into(), options, FieldTable::default()).await?;
        Ok(Self { channel, consumer: Some(consumer) })
    }

    async fn publish(&self) -> Result<()> {
        let (options, payload) = (BasicPublishOptions::default(), [b'x'; PAYLOAD_BYTES]);
        let properties = BasicProperties::default().with_delivery_mode(DELIVERY_MODE_PERSISTENT);
        let confirmation = self.channel.basic_publish("".into(), QUEUE.into(), options, &payload, properties).await?;
        ensure!(confirmation.await?.is_ack(), "RabbitMQ rejected the message");
        Ok(())
    }
}

impl Operation for Publisher {
    async fn perform(&mut self) -> Result<()> {
        self.publish().await.context("cannot publish a message")?;
        if let Some(consumer) = &mut self.consumer {
            let delivery = consumer.next().await.context("cannot receive a message: the consumer was canceled")??;
            delivery.ack(BasicAckOptions::default()).await.context("cannot acknowledge a message")?;
        }
        Ok(())
    }
}

/// Creates a queue, measures it and deletes it.
pub async fn measure(config: &LoadConfig) -> Result<Summary> {
    let control_connection = connect(&config.address).await?;
    let control = control_connection.create_channel().await?;
    declare_queue(&control).await?;

    let mut connections = Vec::new();
    for _ in 0..config.concurrency.min(CONNECTIONS_MAX) {
        connections.push(connect(&config.address).await?);
    }
    let mut publishers = Vec::new();
    for connection in connections.iter().cycle().take(config.concurrency.into()) {
        publishers.push(Publisher::open(connection, config.workload).await.context("cannot open a channel")?);
    }
    let summary = closed_loop::run(config, publishers).await?;

    control.queue_delete(QUEUE.into(), QueueDeleteOptions::default()).await.context("cannot delete the queue")?;
    control_connection.close(REPLY_SUCCESS, "".into()).await?;
    Ok(summary)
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
