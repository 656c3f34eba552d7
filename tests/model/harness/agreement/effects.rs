//! Checks that the effects of an entry describe every transition from the previous job statuses to the new statuses.

use std::collections::{BTreeMap, BTreeSet};

use raftq_types::{
    applied::{Effect, ScheduleEvent},
    ids::{JobId, LeaseId},
    job::{CancelSignal, Needs, Status},
};

use super::compare::same;
use crate::harness::reference::{Effects, Model};

/// The effects of one entry, sorted by kind.
struct ReportedEffects<'a> {
    /// The status of each job after the effects that were read so far.
    statuses: BTreeMap<JobId, Status>,
    posted: Vec<JobId>,
    news: BTreeSet<JobId>,
    stops: Vec<(JobId, LeaseId, CancelSignal)>,
    recalls: Vec<(JobId, LeaseId)>,
    leases_ended: BTreeSet<(JobId, LeaseId)>,
    removed: BTreeSet<JobId>,
    given_up: BTreeSet<JobId>,
    schedules: Vec<(std::sync::Arc<str>, ScheduleEvent)>,
    settings: bool,
    ready: BTreeSet<&'a str>,
}

pub fn same_effects(model: &Model, effects: &[Effect]) -> Result<(), String> {
    let expected = &model.effects;
    let reported = read(expected, effects)?;

    let statuses = model.jobs.values().map(|job| (job.id, job.status())).collect();
    same("job statuses after all effects", &statuses, &reported.statuses)?;
    let posted: Vec<JobId> = (expected.last_job.0 + 1..=model.last_job.0).map(JobId).collect();
    same("posted", &posted, &reported.posted)?;
    same("changed jobs", &expected.news, &reported.news)?;
    same("stop signals", &expected.stops, &reported.stops)?;
    same("recalls", &expected.recalls, &reported.recalls)?;
    same("leases that ended", &expected.leases_ended, &reported.leases_ended)?;
    same("removed", &expected.removed, &reported.removed)?;
    same("given up", &expected.given_up, &reported.given_up)?;
    same("changes of schedules", &expected.schedules, &reported.schedules)?;
    same("whether settings changed", &expected.settings, &reported.settings)?;
    new_work_wakes_claims(model, &reported.ready)
}

fn read<'a>(expected: &Effects, effects: &'a [Effect]) -> Result<ReportedEffects<'a>, String> {
    let mut reported = ReportedEffects {
        statuses: expected.statuses.clone(),
        posted: Vec::new(),
        news: BTreeSet::new(),
        stops: Vec::new(),
        recalls: Vec::new(),
        leases_ended: BTreeSet::new(),
        removed: BTreeSet::new(),
        given_up: BTreeSet::new(),
        schedules: Vec::new(),
        settings: false,
        ready: BTreeSet::new(),
    };
    for effect in effects {
        reported.take(effect)?;
    }
    Ok(reported)
}

impl<'a> ReportedEffects<'a> {
    fn take(&mut self, effect: &'a Effect) -> Result<(), String> {
        match effect {
            Effect::Posted { job, .. } => {
                self.posted.push(*job);
                self.statuses.insert(*job, Status::Queued);
            }
            Effect::Changed { job, was, status, .. } => {
                let before = self.statuses.insert(*job, *status);
                same(&format!("status of job {job} before it changed"), &before, &Some(*was))?;
                self.news.insert(*job);
            }
            Effect::Removed { job, .. } => {
                self.statuses.remove(job).ok_or_else(|| format!("job {job} was removed and was not there"))?;
                self.removed.insert(*job);
            }
            Effect::RemovedOnSuccess(removed) => {
                same(
                    "status of a job that is removed on success",
                    &self.statuses.get(&removed.job.id),
                    &Some(&removed.job.status()),
                )?;
            }
            Effect::Relayed(_) => return Err("the model has no outboxes".to_owned()),
            Effect::GivenUp { job, .. } => drop(self.given_up.insert(*job)),
            Effect::Stop { job, lease, signal } => self.stops.push((*job, *lease, *signal)),
            Effect::Recall { job, lease } => self.recalls.push((*job, *lease)),
            Effect::LeaseEnded { job, lease, .. } => drop(self.leases_ended.insert((*job, *lease))),
            Effect::Schedule { name, news, .. } => self.schedules.push((name.clone(), news.clone())),
            Effect::SettingsChanged => self.settings = true,
            Effect::AccessChanged | Effect::Observed(_) => return Err("the model has no tokens".to_owned()),
            Effect::Ready { queue } => drop(self.ready.insert(queue)),
        }
        Ok(())
    }
}

/// A job that becomes claimable must wake the claims on its queue. Spurious wakeups are harmless.
fn new_work_wakes_claims(model: &Model, ready: &BTreeSet<&str>) -> Result<(), String> {
    let before = &model.effects.claimable;
    let claimable = model.claimable();
    let is_news = |id, needs| before.get(id).is_none_or(|before| asks_less(before, needs));
    for (id, _) in claimable.iter().filter(|(id, needs)| is_news(id, needs)) {
        let queue = &*model.jobs[id].spec.queue;
        same(&format!("whether claims of {queue} are woken for job {id}"), &true, &ready.contains(queue))?;
    }
    Ok(())
}

/// Whether any resource request is lower than before.
fn asks_less(before: &Needs, now: &Needs) -> bool {
    now.cores_milli < before.cores_milli
        || now.ram_mb < before.ram_mb
        || now.disk_mb < before.disk_mb
        || now.time_s < before.time_s
}
