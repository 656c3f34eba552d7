//! The Rust examples in docs/clients/testing.md.

use std::time::Duration;

use raftq_client::{
    Client, Kind, Worker,
    testing::{TestCluster, TestNode},
};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Remind(String);

impl Kind for Remind {
    const NAME: &'static str = "remind";
    type Output = String;
}

const THREE_DAYS: Duration = Duration::from_hours(72);

fn new_worker(client: Client) -> Worker {
    Worker::new(client).handle(async |job: Remind, task| {
        task.sleep("trial", THREE_DAYS).await?;
        Ok(format!("reminded {}", job.0))
    })
}

#[tokio::test]
async fn reminder_follows_the_trial() -> anyhow::Result<()> {
    let node = TestNode::start_binary(env!("CARGO_BIN_EXE_raftq")).await?; // The node stops when you drop it.
    tokio::spawn(new_worker(node.client()).run());

    let job = node.client().submit(Remind("ann".into())).await?;
    node.wait_until_idle().await?; // The workflow has reached its sleep.
    node.advance(THREE_DAYS).await?;
    assert_eq!(job.wait().await?, "reminded ann");
    Ok(())
}

#[tokio::test]
async fn reminder_is_submitted_and_handled() -> anyhow::Result<()> {
    let cluster = TestCluster::new();
    let job = cluster.client().submit(Remind("ann".into())).await?;
    assert_eq!(cluster.jobs::<Remind>()[0].args.0, "ann");

    let worker = Worker::new(cluster.client()).handle(async |job: Remind, _task| Ok(format!("reminded {}", job.0)));
    cluster.drain(&worker).await?; // Calls the handler of each job, and returns.
    assert_eq!(job.wait().await?, "reminded ann");
    Ok(())
}

#[test]
fn examples_on_the_page_are_these_tests() {
    let page =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/docs/clients/testing.md")).expect("a page");
    let tests = include_str!("testing.rs").replace(r#"start_binary(env!("CARGO_BIN_EXE_raftq"))"#, "start()");
    let blocks: Vec<&str> = page.split("```rust\n").skip(1).collect();
    assert_eq!(blocks.len(), 2);
    for block in blocks {
        let (example, _) = block.split_once("```").expect("a block ends");
        assert!(tests.contains(example), "no test has this example:\n{example}");
    }
}
