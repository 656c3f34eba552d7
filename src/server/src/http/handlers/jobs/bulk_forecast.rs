//! Asks the core what a bulk action would do. No rule of any command is repeated here.

use raftq_api::{BulkAnswer, ErrorBody};
use raftq_core::DryRun;
use raftq_raft::Consistency;
use raftq_types::{command::Command, ids::JobId};

use super::cascade::Cascade;
use crate::{
    http::{error::ApiError, request::ApiRequest},
    views::{jobs::select::live_continuation, stepwise::Stepwise},
};

/// The totals of a dry run so far.
#[derive(Default)]
pub struct Forecast {
    /// The selected jobs that have started a chain of continuations.
    pub chain_starts: Vec<JobId>,
    pub selected: Vec<JobId>,
    dry_run: DryRun,
    /// The jobs for which the action would not be rejected.
    accepted: Vec<JobId>,
    changed: u64,
    refused: u64,
    first_rejection: Option<String>,
}

impl Forecast {
    /// Predicts these commands as if the earlier ones had been applied.
    pub async fn add(&mut self, call: &ApiRequest, commands: Vec<Command>) -> Result<(), ApiError> {
        let requests: Vec<_> = commands.into_iter().map(|command| call.proposal(None, command)).collect();
        let mut dry_run = std::mem::take(&mut self.dry_run);

        // The selection has just been read from this node.
        let view = call.view_at(Consistency::Local, 0, call.context.deadline).await?;
        let reader = call.run_reader(view, move |view| {
            let results = view.select(&requests, |state, rows, request| Some(dry_run.predict(state, rows, request)));
            Ok((dry_run, results))
        });
        let results;
        (self.dry_run, results) = reader.await?;

        for result in results.into_iter().collect::<Result<Vec<_>, _>>()?.into_iter().flatten() {
            let prediction = match result {
                Ok(prediction) => prediction,
                Err(refusal) => {
                    self.add_rejection(&refusal.into());
                    continue;
                }
            };
            self.accepted.push(prediction.job);
            self.changed += u64::from(prediction.changes_job);
        }
        Ok(())
    }

    pub fn add_rejection(&mut self, error: &ErrorBody) {
        self.refused += 1;
        self.first_rejection.get_or_insert_with(|| error.message.clone());
    }

    pub fn list_ids(&self, response: &mut BulkAnswer) {
        response.ids.clone_from(&self.accepted);
        response.ids.sort_unstable();

        let is_rejected = |id: &JobId| self.refused > 0 && response.ids.binary_search(id).is_err();
        response.rejected_ids = self.selected.iter().copied().filter(is_rejected).collect();
        response.first_rejection.clone_from(&self.first_rejection);
    }

    /// Adds the totals to the response. `verb` is the action's command without any jobs, if it has one.
    pub async fn report(
        self,
        call: &ApiRequest,
        verb: Option<Command>,
        response: &mut BulkAnswer,
    ) -> Result<(), ApiError> {
        let unless_zero = |count: u64| (count > 0).then_some(count);
        response.would_change = Some(self.changed);
        response.would_refuse = unless_zero(self.refused);

        match verb {
            Some(Command::Cancel { how, .. }) => {
                let cancel = Command::Cancel { ids: self.accepted, how, reason: None };
                response.dependents = Cascade::predict(call, &cancel).await?.dependents;
            }
            Some(Command::Delete { .. } | Command::ForceDelete { .. }) => {
                response.continued_workflows = unless_zero(self.count_continued(call).await?);
            }
            _ => {}
        }
        Ok(())
    }

    /// Counts the workflows that would continue although their first job is deleted.
    async fn count_continued(&self, call: &ApiRequest) -> Result<u64, ApiError> {
        let view = call.view_at(Consistency::Local, 0, call.context.deadline).await?;
        let deleted = self.chain_starts.iter().copied().filter(|id| self.dry_run.changes(*id));

        let latest = view.select(deleted, live_continuation);
        Ok(latest.into_iter().filter(|id| !self.dry_run.changes(*id)).count() as u64)
    }
}
