//! Declares the steps' undos, and collects their code in an undo run.

use std::{
    cmp::Reverse,
    collections::{BTreeSet, HashMap, HashSet},
    sync::Arc,
};

use raftq_api::{LeaseItem, UndoStatus};

use super::{ForcedOutcome, Run};
use crate::{
    Failure, Interrupt,
    worker::{
        lease,
        workflow::{
            history::{StepOutput, StoredStep},
            undo::Undo,
        },
    },
};

#[derive(Default)]
pub(in crate::worker) struct Undos {
    /// The handler replays only to supply the code of the undos.
    pub is_collecting: bool,
    pub code: HashMap<Arc<str>, Undo>,
    /// The called steps that have an undo.
    pub(super) declared: HashSet<Arc<str>>,
    /// The declarations for the next call.
    pub(super) unsent: BTreeSet<Arc<str>>,
}

impl Run {
    /// Notes that a called step has an undo. A new step is declared when it starts.
    pub(super) fn declare_undo(&mut self, name: &Arc<str>) {
        self.undos.declared.insert(Arc::clone(name));
        if self.has_started(name) && matches!(self.stored_undo(name), None | Some(UndoStatus::Unknown)) {
            self.undos.unsent.insert(Arc::clone(name));
        }
    }

    /// Returns whether the cluster has yet to learn that this step has an undo.
    pub(super) fn has_new_undo(&self, name: &Arc<str>) -> bool {
        self.undos.declared.contains(name) && self.stored_undo(name) != Some(UndoStatus::Pending)
    }

    /// Ends the replay of an undo run. Returns the steps to undo, in order, with their results.
    pub fn begin_undos(&mut self) -> Vec<(Arc<str>, Option<StepOutput>)> {
        // Misuse counts as the handler's end, so that a workflow with a bug can be canceled.
        self.ending.take_if(|ending| ending.call.as_ref().is_some_and(|call| call.diverged.is_none()));
        self.is_aborted = false;
        self.undos.is_collecting = false;
        self.replay = super::Replay::default();

        // The undos run in order, so a missing one blocks those of all earlier steps.
        let missing = self.missing_undos();
        let position = |name: &Arc<str>| self.history.get(name).map_or(u32::MAX, |stored| stored.record.position);
        let blocker = missing.iter().map(position).max();
        let is_due = |name: &&Arc<str>| self.has_started(name) && self.stored_undo(name) != Some(UndoStatus::Done);
        let due = self.undos.declared.iter().filter(is_due).filter(|name| Some(position(name)) > blocker);
        let mut due: Vec<_> =
            due.map(|name| (Arc::clone(name), self.history.get(name).and_then(StoredStep::output_for_undo))).collect();
        due.sort_by_key(|(name, _)| Reverse(position(name)));

        if self.is_stopping {
            self.suspend(true);
        } else if !due.is_empty() && !self.undos.unsent.is_empty() && !self.has_ended() {
            self.outbox.request_call_before_next_step();
        }
        due
    }

    /// Ends an undo run. Unless an undo is missing, the cluster then cancels or fails the job.
    pub fn finish_undos(&mut self, interrupt: Option<Interrupt>) -> Failure {
        let missing = self.missing_undos();
        if !missing.is_empty() {
            self.diverge(missing, "has not declared the undo of", interrupt);
        }
        let call = LeaseItem { outcome: Some(LeaseItem::SUCCESS.into()), ..lease::call("finish") };
        self.ending.get_or_insert(ForcedOutcome { failure: Failure::suspension(), call: Some(call) });
        Failure::suspension()
    }

    fn missing_undos(&self) -> Vec<Arc<str>> {
        let missing = self.history.records().filter(|record| match record.undo {
            Some(UndoStatus::Pending) => !self.undos.declared.contains(&record.name),
            undo => undo == Some(UndoStatus::Unknown) && !self.used_names.contains(&record.name),
        });
        missing.map(|record| Arc::clone(&record.name)).collect()
    }

    fn has_started(&self, name: &Arc<str>) -> bool {
        self.history.get(name).is_some() || self.settings.replay.started.contains(name)
    }

    fn stored_undo(&self, name: &str) -> Option<UndoStatus> {
        self.history.get(name)?.record.undo
    }
}
