//! Runs one closed-loop measurement of raftq or RabbitMQ, and prints the result as one line of JSON.
//!
//! `benches/cluster/rabbitmq` builds this program, starts the clusters and compares the results. Both systems share the
//! loop and the clock in [`closed_loop`], so only the definition of one operation differs.

mod closed_loop;
mod rabbitmq;
mod raftq;

use std::{num::NonZeroU16, time::Duration};

use anyhow::{Context, Result, bail};

const USAGE: &str =
    "usage: raftq-load raftq|rabbitmq submit|complete|workers HOST:PORT CONCURRENCY WARM_UP_SECONDS SECONDS";
const PAYLOAD_BYTES: usize = 200;
/// The time allowed for connecting and cleaning up, in addition to the duration of the load.
const OVERHEAD_MAX: Duration = Duration::from_secs(60);

/// What each loop does in one operation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Workload {
    /// Stores a job, and waits until the cluster confirms that the job is durable.
    Submit,
    /// Stores a job in the same way, and then waits until a consumer has handled a job, which may be from another loop.
    /// The loop does not wait for the cluster to record the outcome, because AMQP does not confirm an acknowledgment.
    Complete,
    /// Like `Complete`, but each loop has its own connection, and handles a job itself.
    Workers,
}

struct LoadConfig {
    workload: Workload,
    /// The node that receives all connections.
    address: String,
    concurrency: u16,
    warm_up: Duration,
    duration: Duration,
}

#[tokio::main]
async fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [system, workload, address, concurrency, warm_up, duration] = arguments.as_slice() else { bail!(USAGE) };
    let config = LoadConfig {
        workload: parse_workload(workload)?,
        address: address.clone(),
        concurrency: parse_concurrency(concurrency)?,
        warm_up: parse_seconds(warm_up)?,
        duration: parse_seconds(duration)?,
    };

    let measurement = async {
        match system.as_str() {
            "raftq" => raftq::measure(&config).await,
            "rabbitmq" => rabbitmq::measure(&config).await,
            _ => bail!("invalid system '{system}': expected raftq or rabbitmq"),
        }
    };
    let summary = tokio::time::timeout(config.warm_up + config.duration + OVERHEAD_MAX, measurement)
        .await
        .with_context(|| format!("cannot finish the measurement: {system} did not respond in time"))??;

    println!("{}", serde_json::to_string(&summary)?);
    Ok(())
}

fn parse_workload(text: &str) -> Result<Workload> {
    match text {
        "submit" => Ok(Workload::Submit),
        "complete" => Ok(Workload::Complete),
        "workers" => Ok(Workload::Workers),
        _ => bail!("invalid workload '{text}': expected submit, complete or workers"),
    }
}

fn parse_concurrency(text: &str) -> Result<u16> {
    let concurrency = text.parse().ok().map(NonZeroU16::get);
    concurrency.with_context(|| format!("invalid concurrency '{text}': expected an integer from 1 to {}", u16::MAX))
}

fn parse_seconds(text: &str) -> Result<Duration> {
    let duration = text.parse().ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    duration.with_context(|| format!("invalid duration '{text}': expected a number of seconds"))
}
