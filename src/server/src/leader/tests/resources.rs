//! Tests of the pool's named resources. The harness's pool has two GPUs.

use raftq_types::{
    command::{CancelHow, Command},
    job::Status,
};

use super::{PoolFixture, harness::InjectedFault};

#[tokio::test]
async fn claim_with_lost_response_still_occupies_its_devices() {
    let fixture = PoolFixture::new(8);
    let queue = &fixture.queue;
    let first = queue.submit_sleep_on_gpu(30.0, 1000);
    queue.wait_for_status(first, Status::Running).await;
    queue.inject_fault(InjectedFault::ResponseLost);
    let second = queue.submit_sleep_on_gpu(30.0, 1000);
    queue.wait_for_status(second, Status::Running).await;

    let third = queue.submit_sleep_on_gpu(0.0, 500);
    queue.wait_for_status(queue.submit_sleep(0.0), Status::Success).await;
    assert_eq!(queue.status(third), Status::Queued);
    queue.apply(Command::Cancel { ids: vec![second], how: CancelHow::Kill, reason: None });
    queue.wait_for_status(third, Status::Success).await;
    fixture.duties.stop().await;
}
