//! The Rust driver for the conformance suite. clients/conformance/README.md specifies the protocol.

mod handlers;
mod output;
mod requests;
mod workflow;

use std::{env, error::Error, time::Duration};

use raftq_client::Client;
use serde::Deserialize;
use serde_json::json;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    signal::unix::{SignalKind, signal},
};
use tokio_util::sync::CancellationToken;
use tracing_subscriber::layer::SubscriberExt;

use self::requests::{Driver, Request};

#[derive(Deserialize)]
struct Envelope {
    id: u64,
}

fn main() -> Result<(), Box<dyn Error>> {
    tracing::subscriber::set_global_default(tracing_subscriber::registry().with(output::LogEvents))?;
    // The `block` handler occupies one of these threads.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(4).enable_all().build()?;
    let result = runtime.block_on(run());
    // A regular shutdown would wait for the next line of input, and for blocked handlers.
    runtime.shutdown_background();
    result
}

async fn run() -> Result<(), Box<dyn Error>> {
    let mut builder = Client::builder();
    if let Ok(timeout_ms) = env::var("CONFORMANCE_TIMEOUT_MS") {
        builder = builder.timeout(Duration::from_millis(timeout_ms.parse()?));
    }

    let stop = CancellationToken::new();
    let stopped = CancellationToken::new();
    let mut termination = signal(SignalKind::terminate())?;
    let terminated = stop.clone();
    tokio::spawn(async move {
        termination.recv().await;
        terminated.cancel();
    });

    let driver = Driver { client: builder.clone().build(), builder, stop, stopped: stopped.clone() };
    stopped.run_until_cancelled(serve(driver)).await.unwrap_or(Ok(()))
}

async fn serve(driver: Driver) -> Result<(), Box<dyn Error>> {
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let (Envelope { id }, request): (_, Request) = (serde_json::from_str(&line)?, serde_json::from_str(&line)?);
        let driver = driver.clone();
        let mut call = Box::pin(async move {
            output::emit(match driver.execute(request).await {
                Ok(result) => json!({ "id": id, "ok": result }),
                Err(error) => json!({ "id": id, "error": error }),
            });
        });

        // The first poll happens here, so that calls start in order.
        if futures::poll!(&mut call).is_pending() {
            tokio::spawn(call);
        }
    }
    Ok(())
}
