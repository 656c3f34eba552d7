//! How notification jobs are created and scheduled.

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
    constrained.policy.on_failure = FailureRule::KeepAndRun("mail ann".into());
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

#[tokio::test]
async fn failure_creates_one_notification_job() {
    let fixture = PoolFixture::new(0);
    fixture.queue.apply(Command::PolicyAndFailureCommand(PolicyChange::default(), Some("mail ann".into())));
    let failed = fixture.queue.submit_sleep(0.0);

    fail(&fixture.queue, vec![failed], None);
    fixture.queue.inject_fault(InjectedFault::ResponseLost);
    poll(|| fixture.queue.with_state(|state, _| state.notices().is_empty()), "the failure is told").await;
    let jobs = || fixture.queue.with_state(|state, _| state.jobs_after(JobId(0)).map(|job| job.id).collect::<Vec<_>>());
    assert_eq!(jobs(), [failed, JobId(2)]);

    fail(&fixture.queue, vec![JobId(2)], None);
    assert!(fixture.queue.with_state(|state, _| state.notices().is_empty()), "its own failure is not told");

    fixture.duties.stop().await;
}

/// Every failure produces a notification that fits in the log, regardless of the job's size.
#[tokio::test]
async fn failure_notification_truncates_large_jobs() {
    let fixture = PoolFixture::new(0);
    fixture.queue.apply(Command::PolicyAndFailureCommand(PolicyChange::default(), Some("mail ann".into())));
    let args = json!({ "argv": ["cat", "f".repeat(900_000)], "cwd": "/" });
    let long = OpSpec::new(KIND_EXEC, Payload::Args(Json(args.to_string().into())));
    let jobs = vec![Ok(Arc::new(Spec { name: Some("n".repeat(200).into()), ..Spec::of_ops(vec![long]) })); 12];
    fixture.queue.apply(Command::Submit { jobs, atomic: false });

    fail(&fixture.queue, (1..=12).map(JobId).collect(), Some("r".repeat(limits::TEXT_BYTES_MAX).into()));
    poll(|| fixture.queue.with_state(|state, _| state.notices().is_empty()), "the failures are told").await;

    let read_notifications = |state: &State, rows: &dyn RowReader| {
        let specs = state.jobs_after(JobId(12)).filter_map(|job| rows.get(&RowKey::Spec(job.id))?.into_spec());
        specs.map(|(spec, _)| spec.bytes()).collect::<Vec<_>>()
    };
    let notifications = fixture.queue.with_state(read_notifications);
    assert_eq!(notifications.len(), 12, "{notifications:?}");
    assert!(notifications.iter().all(|bytes| *bytes < 64 << 10), "{notifications:?}");
    fixture.duties.stop().await;
}

#[tokio::test]
async fn failure_with_longest_error_is_notified() {
    let fixture = PoolFixture::new(0);
    fixture.queue.apply(Command::PolicyAndFailureCommand(PolicyChange::default(), Some("mail ann".into())));
    let job = fixture.queue.submit_sleep(0.0);
    let claim = Claim { start: true, ..Claim::of("remote", ClaimTarget::Queues(vec!["default".into()])) };
    let ProposalOutcome::Applied { answer: CommandResponse::Claimed(claimed), .. } =
        fixture.queue.apply(Command::Claim(claim))
    else {
        panic!("a claim is answered with jobs")
    };

    let error = Some("e".repeat(limits::TEXT_BYTES_MAX).into());
    let action = LeaseAction::Failure {
        fail_reason: "odd".into(),
        retryable: Some(false),
        delay_ms: None,
        report: Box::new(FinishReport { error, ..FinishReport::default() }),
    };
    let lease = claimed[0].as_ref().unwrap().lease;
    let items = vec![LeaseItem { job, lease, action }];
    fixture.queue.apply(Command::Leases { items, claim: None });

    poll(|| fixture.queue.with_state(|state, _| state.notices().is_empty()), "the notice is taken").await;
    assert_eq!(fixture.queue.status(JobId(2)), Status::Queued, "by a job that tells of it");
    fixture.duties.stop().await;
}

/// The notification for a job that is not a command runs in the `default` queue.
#[tokio::test]
async fn failure_is_notified_when_submitter_cannot_run_commands() {
    let fixture = PoolFixture::new(0);
    let token = NewToken {
        name: "ci".into(),
        user: "ci".into(),
        roles: Roles::from_roles([Role::Submit]),
        queues: vec!["build".into()],
        speaks_for_others: false,
        run_as: None,
        digest: [7; 32],
        expires_at: None,
    };
    let create = TokenChange::Create { id: "aaaaaaaa".into(), token: Box::new(token) };
    fixture.queue.apply(Command::Token(create));
    fixture.queue.apply(Command::AuthMode(AuthMode::Require));
    fixture.queue.apply(Command::PolicyAndFailureCommand(PolicyChange::default(), Some("mail ops".into())));

    let failing = |kind: &str| {
        let op = OpSpec::new(kind, Payload::Args(Json(r#"{"shell":"true","run_as":"etl"}"#.into())));
        let policy = RunPolicy { on_failure: FailureRule::KeepAndRun("mail ci".into()), ..RunPolicy::for_ops(1) };
        let grant = fixture.queue.with_state(|state, _| {
            state
                .access()
                .tokens
                .iter()
                .next()
                .map(|(id, token)| Arc::new(raftq_types::access::grant::Grant::of_token(id, token)))
        });
        let spec =
            Spec { queue: "build".into(), submitted_by: Some("ci".into()), policy, grant, ..Spec::of_ops(vec![op]) };
        Ok(Arc::new(spec))
    };
    fixture.queue.apply(Command::Submit { jobs: vec![failing("render"), failing(KIND_EXEC_AS)], atomic: false });
    fail(&fixture.queue, vec![JobId(1), JobId(2)], None);
    poll(|| fixture.queue.with_state(|state, _| state.notices().is_empty()), "the failures are told").await;

    let notification_of = |id: u64| {
        let row = fixture.queue.with_state(|_, rows| rows.get(&RowKey::Spec(JobId(id))));
        let (spec, _) = row.and_then(Row::into_spec).expect("a job tells of it");
        let command = format!("{:?}", spec.ops[0].payload);
        (spec.queue.to_string(), command.contains("mail ci"), command.contains("etl"), spec.is_cluster_notification())
    };
    let default = "default".to_owned();
    let own = "build".to_owned();
    assert_eq!(
        [notification_of(3), notification_of(4)],
        [(default, false, false, true), (own, true, true, false)],
        "and as the user of the failed command"
    );

    fixture.duties.stop().await;
}
