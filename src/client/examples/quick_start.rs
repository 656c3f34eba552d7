use raftq_client::{Client, Kind, Worker};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Greet {
    name: String,
}

impl Kind for Greet {
    const NAME: &'static str = "greet";
    type Output = String;
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::from_env()?;
    let worker = Worker::new(client.clone()).handle(async |job: Greet, _task| Ok(format!("Hello, {}", job.name)));
    tokio::spawn(worker.run());

    let job = client.submit(Greet { name: "Rust".into() }).retries(3).await?;
    println!("{}", job.wait().await?);
    Ok(())
}
