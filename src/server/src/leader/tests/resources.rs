//! Tests of the pool's named resources. The harness's pool has two GPUs.

use raftq_types::{
    command::{CancelHow, Command},
    job::Status,
};

use super::{PoolFixture, harness::InjectedFault};

#[tokio::test]
async fn claim_with_lost_response_still_occupies_its_devices() {
    let stage = PoolFixture::new(8);
    let bench = &stage.bench;
    let first = bench.submit_sleep_on_gpu(30.0, 1000);
    bench.wait_for_status(first, Status::Running).await;
    bench.inject_fault(InjectedFault::ResponseLost);
    let second = bench.submit_sleep_on_gpu(30.0, 1000);
    bench.wait_for_status(second, Status::Running).await;

    let third = bench.submit_sleep_on_gpu(0.0, 500);
    bench.wait_for_status(bench.submit_sleep(0.0), Status::Success).await;
    assert_eq!(bench.status(third), Status::Queued);
    bench.apply(Command::Cancel { ids: vec![second], how: CancelHow::Kill, reason: None });
    bench.wait_for_status(third, Status::Success).await;
    stage.duties.stop().await;
}
