//! How notification jobs are scheduled.

use raftq_types::{
    ids::Priority,
    resources::{Supplies, Supply},
};

use super::*;

#[tokio::test]
async fn failure_notification_in_fair_queue_runs_first_and_inherits_no_constraints() {
    let fixture = PoolFixture::new(0);
    let queue: Arc<str> = "batch".into();
    fixture.queue.apply(Command::Fair { queue: queue.clone(), fair: true });
    let submit = |spec: Spec| match fixture.queue.apply(Command::Submit { jobs: vec![Ok(spec.into())], atomic: false })
    {
        ProposalOutcome::Applied { answer: CommandResponse::Submitted(mut results), .. } => {
            results.remove(0).expect("the spec is valid").id
        }
        other => panic!("unexpected outcome {other:?}"),
    };

    let op = OpSpec::new(KIND_EXEC, Payload::Args(Json(r#"{"argv":["false"]}"#.into())));
    let plain = Spec { queue: queue.clone(), ..Spec::of_ops(vec![op]) };
    for tenant in ["a", "b", "c"] {
        submit(Spec { tenant: Some(tenant.into()), priority: Some(Priority(-1_000_000)), ..plain.clone() });
    }

    let mut constrained = plain;
    constrained.groups.insert("sweep".into());
    constrained.limits = [("smtp".into(), None)].into_iter().collect();
    constrained.rates.insert("smtp".into(), "1/h".parse().expect("a valid rate"));
    constrained.resources.insert("gpu".into(), 1_000);
    constrained.policy.max_fails = Some(1);
    constrained.policy.on_failure = FailureRule::BuryAndRun("mail ann".into());
    let failed = submit(constrained);

    let gpu = Supplies([("gpu".into(), Supply::Devices(vec![1_000]))].into());
    let grant = claim_one(&fixture, Claim { named_resources: gpu, ..Claim::of("gpu", ClaimTarget::Ids(vec![failed])) });
    let fail_reason = "odd".into();
    let report = Box::default();
    let action = LeaseAction::Failure { fail_reason, retryable: Some(false), delay_ms: None, report };
    fixture
        .queue
        .apply(Command::Leases { items: vec![LeaseItem { job: failed, lease: grant.lease, action }], claim: None });
    poll(|| fixture.queue.with_state(|state, _| state.notices().is_empty()), "the notification is submitted").await;

    let next = claim_one(&fixture, Claim::of("plain", ClaimTarget::Queues(vec![queue])));
    assert_eq!(next.job, JobId(failed.0 + 1));
    assert_eq!(fixture.queue.job(next.job).policy.max_fails, None);
    fixture.duties.stop().await;
}

fn claim_one(fixture: &PoolFixture, claim: Claim) -> ClaimGrant {
    match fixture.queue.apply(Command::Claim(Claim { start: true, ..claim })) {
        ProposalOutcome::Applied { answer: CommandResponse::Claimed(mut grants), .. } => {
            grants.remove(0).expect("the job is ready")
        }
        other => panic!("unexpected outcome {other:?}"),
    }
}
