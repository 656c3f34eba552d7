//! Bounds the cost of requests with many jobs before feature level 6.
//!
//! At those levels, members copy long strings for each job: the parent's reasons or the token's queues. Ten thousand
//! jobs then use gigabytes on every member, and again on every restart, which would make the cluster impossible to
//! upgrade. All versions must write the same rows for an entry, so the leader rewrites the request before appending it
//! to the log. The jobs have the same outcomes as at later levels.

use std::sync::Arc;

use raftq_types::{
    access::{AuthMode, denial::Denial},
    command::{BatchItem, Command, LeaseItem},
    feature_level::FeatureLevel,
    refusal::Refusal,
};

use crate::{
    commands::submit::children,
    rows::{RowReader, SubmittedSpec, TypedRows, keys},
    state::State,
};

/// Requests with at most this many jobs are too small to need rewriting.
const SMALL_BATCH_MAX: usize = 100;

/// Returns whether the command contains enough jobs to need rewriting.
pub fn is_large_batch(command: &mut Command) -> bool {
    match command {
        Command::Submit { jobs, .. } | Command::SubmitOnce { jobs, .. } => jobs.len() > SMALL_BATCH_MAX,
        Command::Leases { items, .. } => {
            items.iter_mut().map(|item| item.action.jobs_mut().len()).sum::<usize>() > SMALL_BATCH_MAX
        }
        Command::As(_, command) => is_large_batch(command),
        _ => false,
    }
}

pub fn rewrite_large_batch(command: &mut Command, state: &State, rows: &dyn RowReader) {
    match command {
        Command::Leases { items, .. } => items.iter_mut().for_each(|item| inherit_truncated_reasons(item, state, rows)),
        Command::As(token, command) => match &mut **command {
            Command::Submit { jobs, .. } | Command::SubmitOnce { jobs, .. } => reject_out_of_scope(jobs, token, state),
            command => rewrite_large_batch(command, state, rows),
        },
        _ => {}
    }
}

/// Gives child jobs the truncated reasons that they inherit at later levels. Otherwise they would inherit all reasons.
fn inherit_truncated_reasons(item: &mut LeaseItem, state: &State, rows: &dyn RowReader) {
    let Some(parent) = state.job(item.job) else { return };
    let Some(SubmittedSpec { spec, .. }) = rows.read(keys::Spec(parent.id)) else { return };
    let mut reasons = children::recent_reasons(&spec, parent, |key| rows.read(key));
    children::truncate_reasons(&mut reasons);
    for job in item.action.jobs_mut().iter_mut().flatten().filter(|job| job.reasons.is_empty()) {
        Arc::make_mut(job).reasons.clone_from(&reasons);
    }
}

/// Rejects jobs for queues outside the token's scope with a short error. Otherwise each error would list all of the
/// token's queues.
fn reject_out_of_scope(jobs: &mut [BatchItem], token: &str, state: &State) {
    let access = state.access();
    let Some(token) = access.tokens.get(token).filter(|_| access.mode == AuthMode::Require) else { return };
    let full_denial = Denial::Queue { queue: "".into(), reach: token.queues.join(", ").into() };
    let Denial::Queue { reach, .. } = full_denial.abbreviate(FeatureLevel::NEWEST) else { return };
    for job in jobs {
        let queue = job.as_ref().ok().map(|spec| Arc::clone(&spec.queue)).filter(|queue| !token.reaches(queue));
        if let Some(queue) = queue {
            *job = Err(Refusal::Denied(Denial::Queue { queue: (&*queue).into(), reach: reach.clone() }));
        }
    }
}

#[cfg(test)]
mod tests {
    use raftq_types::{
        access::{Role, Roles},
        applied::CommandResponse,
        command::{Claim, ClaimTarget, LeaseAction, NewToken, TokenChange},
        ids::{JobId, LeaseId, WallMs},
        job::{Json, OpSpec, Payload, Reason, Spec},
    };

    use super::*;
    use crate::testing::TestReplica;

    const JOBS: usize = SMALL_BATCH_MAX + 1;

    fn replica() -> TestReplica {
        let mut replica = TestReplica::default();
        replica.state.set_level(FeatureLevel(5));
        replica
    }

    fn spec() -> Spec {
        Spec::of_ops(vec![OpSpec::new("x", Payload::Args(Json("{}".into())))])
    }

    fn submission(spec: &Spec, jobs: usize) -> Command {
        Command::Submit { jobs: vec![Ok(Arc::new(spec.clone())); jobs], atomic: false }
    }

    fn apply_shortened(replica: &mut TestReplica, mut command: Command) -> CommandResponse {
        assert!(is_large_batch(&mut command));
        rewrite_large_batch(&mut command, &replica.state, &replica.rows);
        replica.apply("ann", None, command).answers.remove(0)
    }

    #[test]
    fn children_of_verbose_parent_inherit_few_reasons() {
        let mut replica = replica();
        let reason = |_| Reason { source: "ann".into(), text: "r".repeat(4_000).into(), at: WallMs(0) };
        replica.apply("ann", None, submission(&Spec { reasons: (0..50).map(reason).collect(), ..spec() }, 1));
        let claim = Claim { start: true, ..Claim::of("w", ClaimTarget::Ids(vec![JobId(1)])) };
        replica.apply("w", None, Command::Claim(claim));

        let own = Spec { reasons: vec![Reason { source: "x".into(), text: "own".into(), at: WallMs(0) }], ..spec() };
        let mut jobs = vec![Ok(Arc::new(spec())); JOBS];
        jobs[0] = Ok(Arc::new(own));
        let action = LeaseAction::Success { result: None, jobs, atomic_children: false, report: Box::default() };
        let items = vec![LeaseItem { job: JobId(1), lease: LeaseId(1), action }];
        let response = apply_shortened(&mut replica, Command::Leases { items, claim: None });
        assert!(matches!(&response, CommandResponse::Leases { results, .. } if results[0].is_ok()), "{response:?}");
        let reasons = |id: u64| {
            let spec = replica.rows.read(keys::Spec(JobId(id))).unwrap().spec;
            spec.reasons.iter().map(|reason| reason.text.len()).collect::<Vec<_>>()
        };
        assert_eq!(reasons(2), vec![3]);
        assert_eq!(reasons(3), vec![1_024]);
        assert_eq!(reasons(1 + JOBS as u64), vec![1_024]);
    }

    #[test]
    fn out_of_scope_errors_list_few_queues() {
        let mut replica = replica();
        let token = NewToken {
            name: "ci".into(),
            user: "ann".into(),
            roles: Roles::from_roles([Role::Submit]),
            queues: (0..100).map(|at| format!("{at:0>200}").into()).collect(),
            speaks_for_others: false,
            run_as: None,
            digest: [7; 32],
            expires_at: None,
        };
        replica.apply(
            "root",
            None,
            Command::Token(TokenChange::Create { id: "abcdefgh".into(), token: Box::new(token) }),
        );
        replica.apply("root", None, Command::AuthMode(AuthMode::Require));

        let submit = || Command::As("abcdefgh".into(), Box::new(submission(&spec(), JOBS)));
        let CommandResponse::Submitted(results) = apply_shortened(&mut replica, submit()) else {
            panic!("a submission")
        };
        for refusal in results.iter().map(|result| result.as_ref().expect_err("the queue is out of scope")) {
            assert_eq!(refusal.code(), "forbidden", "{refusal}");
            assert!(refusal.to_string().len() < 1_000, "{refusal}");
        }

        let CommandResponse::Submitted(results) = replica.apply("ann", None, submit()).answers.remove(0) else {
            panic!("the same")
        };
        assert!(results[0].as_ref().is_err_and(|refusal| refusal.to_string().len() > 20_000), "older members say more");
    }
}
