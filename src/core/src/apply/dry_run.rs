//! Predicts what a request would do with its jobs, by calling the same checks as the commands
//! ([`crate::context::view`]).

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{
    command::{BatchItem, Command, CommandRequest},
    ids::JobId,
    refusal::Refusal,
};

use crate::{
    commands::{
        archive, cancel,
        delete::{self, PendingUndos},
        edit,
        hold::{self, HoldAction},
        priority,
        requeue::{self, RequeueAction},
        submit::{changed_inputs, depend},
        workflow::{divergence, restarting_edit, retry_from},
    },
    context::{
        authorize,
        view::{NOTHING_PREDICTED, PredictedChanges, RequestView},
    },
    query::resubmitted_list::LineOutcome,
    rows::{RowReader, batches::read_memberships},
    state::State,
};

/// What a command would do with one job that it does not reject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Prediction {
    /// The job that the command acts on. For a workflow that has continued, this is not the requested job.
    pub job: JobId,
    pub changes_job: bool,
}

/// A dry run of one action, which can span several commands. Each prediction takes the earlier ones into account.
#[derive(Debug, Default)]
pub struct DryRun {
    predicted: PredictedChanges,
}

impl Prediction {
    fn new(job: JobId, changes_job: bool) -> Self {
        Self { job, changes_job }
    }
}

impl DryRun {
    /// Returns a result for each job of the request, in the order in which the command handles them. Panics if the
    /// command does not act on existing jobs.
    pub fn predict(
        &mut self,
        state: &State,
        rows: &dyn RowReader,
        request: &CommandRequest,
    ) -> Result<Vec<Result<Prediction, Refusal>>, Refusal> {
        let (command, rights) = authorize::enforced_permissions(state, rows, &request.command)?;
        let view = RequestView {
            state,
            rows,
            principal: &request.principal,
            rights: rights.as_ref(),
            predicted: &NOTHING_PREDICTED,
        };

        let ids = match command {
            Command::Delete { ids } => return Ok(self.predict_deletions(view, ids, PendingUndos::Reject)),
            Command::ForceDelete { ids } => return Ok(self.predict_deletions(view, ids, PendingUndos::Discard)),
            Command::Requeue { ids } => requeue::dependency_order(view, ids),
            Command::Cancel { ids, .. }
            | Command::Hold { ids, .. }
            | Command::Priority { ids, .. }
            | Command::AcceptCode { ids }
            | Command::Archive { ids } => ids.clone(),
            Command::Edit { id, .. }
            | Command::EditNeeds { id, .. }
            | Command::EditAndRestart { id, .. }
            | Command::RetryFrom { id, .. } => vec![*id],
            other => panic!("a dry run cannot predict {other:?}"),
        };
        Ok(ids.into_iter().map(|id| self.predict_job(view, command, id)).collect())
    }

    /// Returns whether the action would change this job.
    pub fn changes(&self, id: JobId) -> bool {
        self.predicted.jobs.contains(&id)
    }

    /// Returns for each job of a submission whether its spec and its dependencies are acceptable. Panics for any other
    /// command.
    pub fn check_submission(
        state: &State,
        rows: &dyn RowReader,
        request: &CommandRequest,
    ) -> Result<Vec<Result<(), Refusal>>, Refusal> {
        let (command, rights) = authorize::enforced_permissions(state, rows, &request.command)?;
        let Command::Submit { jobs, .. } = command else { panic!("expected a submission") };
        let view = RequestView {
            state,
            rows,
            principal: &request.principal,
            rights: rights.as_ref(),
            predicted: &NOTHING_PREDICTED,
        };
        Ok(depend::resolve(view, jobs).into_iter().map(|targets| targets.map(drop)).collect())
    }

    /// Returns the existing jobs that a resubmission of the list would replace because of their inputs.
    pub fn outdated_jobs(
        state: &State,
        rows: &dyn RowReader,
        principal: &str,
        jobs: &[BatchItem],
        lines: &[LineOutcome],
    ) -> BTreeSet<JobId> {
        let view = RequestView { state, rows, principal, rights: None, predicted: &NOTHING_PREDICTED };
        changed_inputs::outdated_jobs(view, jobs, lines, JobId(0), &|_| true)
    }

    fn predict_deletions(
        &mut self,
        view: RequestView,
        ids: &[JobId],
        undos: PendingUndos,
    ) -> Vec<Result<Prediction, Refusal>> {
        let mut checks = delete::check(RequestView { predicted: &self.predicted, ..view }, ids, undos, || true);

        let predict = |id: &JobId| {
            checks.remove(id).unwrap_or(Err(Refusal::NotFound { id: *id }))?;
            self.predicted.jobs.insert(*id);
            Ok(Prediction::new(*id, true))
        };
        ids.iter().map(predict).collect()
    }

    fn predict_job(&mut self, view: RequestView, command: &Command, id: JobId) -> Result<Prediction, Refusal> {
        let prediction = check(RequestView { predicted: &self.predicted, ..view }, command, id)?;

        // Several IDs of one chain name the same job, which changes only once.
        if !prediction.changes_job || !self.predicted.jobs.insert(prediction.job) {
            return Ok(Prediction::new(prediction.job, false));
        }

        match command {
            Command::Requeue { .. } | Command::RetryFrom { .. } | Command::EditAndRestart { .. } => {
                self.record_retry(view, prediction.job);
            }
            Command::Edit { edit, .. } | Command::EditNeeds { edit, .. } => {
                let key = edit.spec.iter().flatten().find_map(|spec| spec.unique.clone());
                self.record_key(key, prediction.job);
            }
            _ => {}
        }
        Ok(prediction)
    }

    fn record_retry(&mut self, view: RequestView, id: JobId) {
        let spec = view.spec(id).expect("each job has a spec");
        self.predicted.groups.extend(spec.groups.iter().cloned());
        self.predicted.batches.extend(read_memberships(view.rows, id).iter().map(|place| place.batch));
        self.predicted.revived += u64::from(view.live_job(id).is_none());
        self.record_key(spec.unique.clone(), id);
    }

    fn record_key(&mut self, key: Option<Arc<str>>, holder: JobId) {
        self.predicted.keys.extend(key.map(|key| (key, holder)));
    }
}

fn check(view: RequestView, command: &Command, id: JobId) -> Result<Prediction, Refusal> {
    let (target, changes_job) = match command {
        Command::Cancel { how, .. } => {
            cancel::check(view, id, *how).map(|cancel| (cancel.target, cancel.action.changes_job()))
        }
        Command::AcceptCode { .. } => divergence::check_acceptance(view, id).map(|target| (target, true)),
        Command::Requeue { .. } => {
            requeue::check(view, id).map(|(target, action)| (target, !matches!(action, RequeueAction::Nothing(_))))
        }
        Command::RetryFrom { step, .. } => retry_from::check(view, id, step)
            .map(|(target, action, _)| (target, !matches!(action, RequeueAction::Nothing(_)))),
        Command::EditAndRestart { edit, step, .. } => {
            restarting_edit::check(view, id, edit, step).map(|target| (target, true))
        }
        Command::Hold { .. } => hold::check(view, id).map(|(target, action)| (target, action != HoldAction::Nothing)),
        Command::Priority { priority, .. } => {
            priority::check(view, id, *priority).map(|(target, brief)| (target, brief.changed))
        }
        Command::Archive { .. } => archive::check(view, id).map(|(target, brief)| (target, brief.changed)),
        Command::Edit { edit, .. } | Command::EditNeeds { edit, .. } => {
            edit::check(view, id, edit).map(|(target, spec)| (target, spec.is_some()))
        }
        other => panic!("a dry run cannot predict {other:?}"),
    }?;
    Ok(Prediction::new(target.id(), changes_job))
}
