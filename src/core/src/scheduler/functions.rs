//! Routes the calls of Python functions to workers that do not list their functions.
//!
//! A call has its function's own kind, so only the workers that have the function claim it. Workers of version 0.5 and
//! custom workers list only the generic kind, and would receive nothing. The cluster offers them every call, so that a
//! submitter does not need to know which workers exist.

use raftq_types::{
    command::Claim,
    job::{FUNCTION_KIND_PREFIX, Job, KIND_PYTHON},
};

use crate::state::{
    State,
    ready::{Label, Lot},
};

impl State {
    pub(super) fn claims_any_function(&self, claim: &Claim) -> bool {
        matches!(claim.kinds.as_deref(), Some([kind]) if &**kind == KIND_PYTHON) && self.rules().function_routing
    }

    /// Returns whether the claim accepts the kind of the job's current op.
    pub(super) fn claims_kind_of(&self, claim: &Claim, job: &Job) -> bool {
        let kind = &job.current_op().kind;

        // These workers would run a step of a chain without the previous step's result.
        let is_single_call = || job.ops.len() == 1 && kind.starts_with(FUNCTION_KIND_PREFIX);
        claim.kinds.as_ref().is_none_or(|kinds| kinds.contains(kind))
            || (self.claims_any_function(claim) && is_single_call())
    }

    /// Returns the lots of all functions below a root.
    pub(super) fn function_lots(&self, root: &Lot) -> impl Iterator<Item = &Lot> {
        let lots = &self.ready.lots;
        let root = root.id;
        lots.starting_at(Label::Kind(FUNCTION_KIND_PREFIX.into()))
            .take_while(|lot| matches!(&lot.label, Label::Kind(kind) if kind.starts_with(FUNCTION_KIND_PREFIX)))
            .filter(move |lot| lots.path(lot.id).any(|ancestor| ancestor.id == root))
    }
}
