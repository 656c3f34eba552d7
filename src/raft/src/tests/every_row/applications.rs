//! Writes the rows of deploys and of a queue's own retention.

use raftq_types::{
    command::Deploy,
    deploy::DeclaredLimit,
    retention::{Deletion, RetentionChange},
};

use super::*;

/// Leaves an owned schedule, a removed schedule, an owned limit, and a queue with a finished and a failed job.
pub async fn applications(leader: &Node) {
    let timing = Timing::Every { ms: 9_000_000 };
    let definition = Definition {
        timing,
        missed: Missed::Once,
        overlap: Overlap::Skip,
        whole_run: false,
        paused: None,
        spec: spec(|_| {}),
    };
    let limit = DeclaredLimit { max: Some(1), rate: Some(Rate { count: 9, per_ms: 9_000 }) };

    for names in [&["owned", "removed"][..], &["owned"]] {
        let schedules = names.iter().map(|name| (Arc::from(*name), definition.clone())).collect();
        let limits = [("owned".into(), limit)].into();
        let deploy = Deploy { application: "shop".into(), schedules, limits, prune: true, dry_run: false };
        propose_ok(leader, Command::Deploy(Box::new(deploy))).await;
    }

    let change = RetentionChange {
        deletion: Some(Some(Deletion::AfterMs(9_000_000))),
        finish_failed_after_ms: Some(Some(9_000_000)),
        failed_jobs_max: Some(Some(9)),
    };
    propose_ok(leader, Command::Retention { queue: "kept".into(), change }).await;

    let jobs = vec![Ok(spec(|spec| spec.queue = "kept".into())); 2];
    let answer = propose_ok(leader, Command::Submit { jobs, atomic: true }).await;
    let CommandResponse::Submitted(submitted) = answer else { panic!("{answer:?}") };
    let first = submitted[0].as_ref().expect("the job is accepted").id;
    succeed(leader, first, "1", Vec::new()).await;
    fail(leader, JobId(first.0 + 1), "not_found").await;
}
