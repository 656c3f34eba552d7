//! What a client has learned from its own requests and from the event stream. It remembers deleted jobs.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    applied::{ClaimGrant, CommandResponse, Effect, Submitted},
    command::{Command, CommandRequest},
    ids::JobId,
    job::{JobState, Origin, Spec, Status},
};

use super::api::Api;

/// A request and its response.
pub struct Exchange<'a> {
    pub user: &'a Arc<str>,
    /// The command without its token, condition or chunk.
    pub command: &'a Command,
    pub response: &'a CommandResponse,
}

#[derive(Default)]
pub struct History {
    pub jobs: BTreeMap<JobId, JobHistory>,
}

pub struct JobHistory {
    pub spec: Arc<Spec>,
    /// The newest status. A job that was deleted before it finished is canceled.
    pub status: Status,
    /// Whether the job has ever failed or been canceled.
    pub was_unsuccessful: bool,
    /// Whether a user has ever asked to cancel or delete the job, or its worker was told to stop it.
    pub was_stopped: bool,
    /// Every unique key that the job has had.
    pub keys: BTreeSet<Arc<str>>,
    pub replaced_by: Option<JobId>,
    pub place_taken_by: Option<JobId>,
    pub rerun_of: Option<JobId>,
    /// The running job that has submitted this job.
    pub sender: Option<JobId>,
}

impl<'a> Exchange<'a> {
    pub fn new(request: &'a CommandRequest, response: &'a CommandResponse) -> Self {
        let mut command = &request.command;
        while let Command::As(_, inner)
        | Command::Anonymous(inner)
        | Command::Chunk { command: inner, .. }
        | Command::IfVersion { command: inner, .. } = command
        {
            command = inner;
        }
        Self { user: &request.principal, command, response }
    }

    /// Returns the accepted specs of a submission, each with the job that the response names.
    pub fn submitted(&self) -> Vec<(&'a Spec, &'a Submitted)> {
        let (
            Command::Submit { jobs, .. } | Command::SubmitOnce { jobs, .. } | Command::SubmitAgain { jobs, .. },
            CommandResponse::Submitted(results),
        ) = (self.command, self.response)
        else {
            return Vec::new();
        };
        let lines = jobs.iter().zip(results);
        lines.filter_map(|(spec, result)| Some((&**spec.as_ref().ok()?, result.as_ref().ok()?))).collect()
    }

    pub fn grants(&self) -> Vec<&'a ClaimGrant> {
        match self.response {
            CommandResponse::Claimed(claimed) | CommandResponse::Leases { claimed, .. } => {
                claimed.iter().flatten().collect()
            }
            _ => Vec::new(),
        }
    }
}

impl History {
    pub fn record(&mut self, exchanges: &[Exchange], events: &[Effect], api: Api) {
        events.iter().for_each(|event| self.record_event(event, api));
        for exchange in exchanges {
            for (spec, submitted) in exchange.submitted() {
                if let Some(Origin::Rerun(original)) = spec.origin {
                    self.job_mut(submitted.id, api).rerun_of.get_or_insert(original);
                    self.refresh_successors(api);
                }
                if let Some(Origin::RunningJob(sender)) = spec.origin {
                    self.job_mut(submitted.id, api).sender.get_or_insert(sender);
                }
                if spec.revision.is_some() {
                    // A new revision cancels the jobs that it replaces.
                    self.refresh_successors(api);
                    self.jobs.values_mut().for_each(|job| job.was_stopped |= job.place_taken_by == Some(submitted.id));
                }
            }

            if let Command::ReplaceMembers { replacements, .. } = exchange.command {
                for replacement in replacements {
                    self.jobs.entry(replacement.old).and_modify(|job| job.was_stopped = true);
                }
            }
            if let Command::Cancel { ids, .. } | Command::Delete { ids } = exchange.command {
                for id in ids {
                    self.jobs.entry(*id).and_modify(|job| job.was_stopped = true);
                }
            }
        }
    }

    /// Returns the jobs that may have taken the place of this job: its successor, newer jobs with its key, and its
    /// copies.
    pub fn replacements(&self, id: JobId) -> impl Iterator<Item = JobId> {
        let job = &self.jobs[&id];
        let replacing = self.jobs.range(JobId(id.0 + 1)..).filter(move |(_, new)| {
            new.rerun_of == Some(id) || (job.was_unsuccessful && !new.keys.is_disjoint(&job.keys))
        });
        replacing.map(|(id, _)| *id).chain(job.replaced_by).chain(job.place_taken_by)
    }

    /// The rerun of a job that was already rerun replaces the earlier copy, for which there is no event.
    fn refresh_successors(&mut self, api: Api) {
        for (id, history) in &mut self.jobs {
            history.place_taken_by =
                api.job(*id).and_then(|job| job.extras().place_taken_by).or(history.place_taken_by);
        }
    }

    fn record_event(&mut self, event: &Effect, api: Api) {
        match *event {
            Effect::Changed { job: id, status, state, .. } => {
                let job = self.job_mut(id, api);
                job.status = status;
                job.was_unsuccessful |= matches!(state, JobState::Failed | JobState::Canceled);
                job.was_stopped |= status == Status::Canceling;
            }
            Effect::Removed { job: id, .. } => {
                let job = self.job_mut(id, api);
                if !job.status.is_final() {
                    job.status = Status::Canceled;
                    job.was_unsuccessful = true;
                }
            }
            _ => {}
        }
    }

    /// Returns the history of a job, after reading the job again.
    fn job_mut(&mut self, id: JobId, api: Api) -> &mut JobHistory {
        let history = self.jobs.entry(id).or_insert_with(|| JobHistory {
            spec: Arc::new(Spec::of_ops(Vec::new())),
            status: Status::Queued,
            was_unsuccessful: false,
            was_stopped: false,
            keys: BTreeSet::new(),
            replaced_by: None,
            place_taken_by: None,
            rerun_of: None,
            sender: None,
        });
        if let Some((job, spec)) = api.job(id).zip(api.spec(id)) {
            history.spec = spec.clone();
            history.keys.extend(spec.unique.clone());
            history.replaced_by = job.extras().replaced_by;
            history.was_stopped |= job.is_compensating();
        }
        history
    }
}

impl JobHistory {
    pub fn has_dependencies(&self) -> bool {
        self.spec.awaited().next().is_some()
    }
}
