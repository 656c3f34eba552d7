//! Users start batches and correct their members, and schedules submit batches.

use std::sync::Arc;

use raftq_types::{
    applied::CommandResponse,
    command::{Claim, ClaimTarget, Command, Definition, MemberReplacement, ScheduleChange},
    ids::JobId,
    job::{Origin, Spec, Status},
    schedule::{Missed, Overlap, Timing},
};
use rand::{RngExt, seq::IndexedRandom};

use super::{choose_live_job, specs, users};
use crate::{
    harness::log::{claim, spec},
    properties::run::Run,
};

const SCHEDULE: &str = "nightly";

pub fn start_batch(run: &mut Run) {
    let group = specs::group(run);
    let user = users::any_user(run);
    if run.replica.state.level().rules().runs_own_batches {
        run.send(user, Command::StartBatch { group, sender: None, only_for_run: false });
    }
}

pub fn replace_member(run: &mut Run) {
    let group = specs::group(run);
    let user = users::any_user(run);
    let members = run.api().results(&group, user).jobs;
    let Some(&old) = members.choose(&mut run.random) else { return };
    let new = members.choose(&mut run.random).copied().filter(|new| *new > old);
    if run.replica.state.level().rules().successors_take_places {
        run.send(user, Command::ReplaceMembers { group, replacements: vec![MemberReplacement { old, new }] });
    }
}

/// Submits one of two revisions of a row, whose previous job can be in any state.
pub fn submit_keyed_row(run: &mut Run) {
    if !run.replica.state.level().rules().keyed_rows {
        return;
    }
    let group = specs::group(run);
    let user = users::any_user(run);
    let unique: Option<Arc<str>> = Some(format!("row-{user}-{group}").into());
    let revision = Some(run.random.random_range(0..2));
    let row = Spec { groups: [group].into(), unique: unique.clone(), revision, ..spec() };

    let response =
        run.send(user, Command::SubmitAgain { jobs: users::items(vec![row]), atomic: false, earlier: JobId(0) });
    let CommandResponse::Submitted(mut results) = response else { return };
    let Some(Ok(submitted)) = results.pop() else { return };
    assert_eq!(run.history.jobs[&submitted.id].spec.revision, revision, "the row got a job of another revision");

    let has_predecessor = run.replica.live_jobs().any(|job| job.extras().unique == unique && job.id < submitted.id);
    if has_predecessor && !submitted.existed() {
        assert_eq!(run.replica.status(submitted.id), Status::Blocked, "two jobs of a row can run together");
    }
}

/// Submits a member on behalf of a running job of the schedule, which can be a new run.
pub fn submit_from_run(run: &mut Run) {
    let runs: Vec<JobId> =
        run.history.jobs.iter().filter(|(_, job)| job.spec.schedule.is_some()).map(|(id, _)| *id).collect();
    let running = choose_live_job(run, |job| job.lease().is_some() && runs.contains(&job.id));
    let Some(id) = running.filter(|_| run.random.random_bool(0.6)).or_else(|| start_run(run)) else { return };
    let job = Spec { origin: Some(Origin::RunningJob(id)), ..specs::member(run) };
    run.send("ops", Command::Submit { jobs: users::items(vec![job]), atomic: false });
}

fn start_run(run: &mut Run) -> Option<JobId> {
    let spec = Arc::new(spec());
    let timing = Timing::Every { ms: 3_600_000 };
    let definition = Definition {
        timing,
        missed: Missed::Once,
        overlap: Overlap::Allow,
        whole_run: false,
        paused: Some(true),
        spec,
    };
    let put = ScheduleChange::Put { name: SCHEDULE.into(), definition: Box::new(definition), if_absent: true };
    run.send("ops", Command::Schedule(put));

    let response = run.send("ops", Command::Schedule(ScheduleChange::Run { name: SCHEDULE.into() }));
    let CommandResponse::Submitted(mut results) = response else { return None };
    let id = results.pop()?.ok()?.id;

    run.send_as_node(Command::Claim(Claim { wanted: ClaimTarget::Ids(vec![id]), ..claim(true) }));
    Some(id)
}
