//! Queues the steps that the worker's thread must record, and divides them into lease calls.

use std::{
    collections::{HashSet, VecDeque},
    mem,
    sync::Arc,
};

use raftq_api::{StepSpec, StepType};
use raftq_types::error_code::ErrorCode;

use crate::{ClientError, Failure, Interrupt};

/// Well below the size limit of a request. A larger step is sent alone.
const BYTES_PER_CALL_MAX: usize = 4 << 20;
const CHILDREN_PER_CALL_MAX: usize = 10_000;
const STEPS_PER_CALL_MAX: usize = 1000;

#[derive(Default)]
pub(super) struct Outbox {
    queue: VecDeque<StepSpec>,
    /// New waits are held back, because they can often share the call that suspends the job.
    held_waits: VecDeque<StepSpec>,
    /// Abandonments are held back until the next step, because a failure of the handler discards them.
    held_abandonments: Vec<StepSpec>,
    /// A call is due even without steps, for its list of running steps.
    is_call_requested: bool,
    is_call_in_flight: bool,
    /// No step can start until everything that is queued has committed.
    pub blocks_next_step: bool,
}

impl Outbox {
    pub fn has_call(&self) -> bool {
        self.is_call_requested || !self.queue.is_empty()
    }

    /// Returns whether no call is due or in flight.
    pub fn is_settled(&self) -> bool {
        !self.has_call() && !self.is_call_in_flight
    }

    /// Returns whether every queued step has committed.
    pub fn is_empty(&self) -> bool {
        self.is_settled() && self.held_waits.is_empty() && self.held_abandonments.is_empty()
    }

    /// Returns whether a `suspend` call can carry all uncommitted steps.
    pub fn fits_in_suspension(&self) -> bool {
        self.is_settled()
            && self.held_abandonments.is_empty()
            && steps_in_call(&self.held_waits) == self.held_waits.len()
    }

    /// Returns the steps of the next `record` call.
    pub fn take_call(&mut self) -> Vec<StepSpec> {
        self.is_call_requested = false;
        self.is_call_in_flight = true;
        self.queue.drain(..steps_in_call(&self.queue)).collect()
    }

    pub fn finish_call(&mut self) {
        self.is_call_in_flight = false;
        self.blocks_next_step &= self.has_call();
    }

    pub fn request_call(&mut self) {
        self.is_call_requested = true;
    }

    pub fn request_call_before_next_step(&mut self) {
        self.request_call();
        self.blocks_next_step = true;
    }

    pub fn push(&mut self, step: StepSpec) {
        self.queue.push_back(step);
    }

    pub fn hold_wait(&mut self, wait: StepSpec) {
        self.held_waits.push_back(wait);
    }

    /// A wait that has not been sent never opens.
    pub fn hold_abandonment(&mut self, step: StepSpec) {
        self.held_waits.retain(|wait| wait.name != step.name);
        self.held_abandonments.push(step);
    }

    pub fn discard_waits(&mut self) {
        self.held_waits.clear();
    }

    pub fn release_waits(&mut self) {
        self.queue.append(&mut self.held_waits);
    }

    pub fn release_abandonments(&mut self) {
        self.blocks_next_step |= !self.held_abandonments.is_empty();
        self.queue.extend(mem::take(&mut self.held_abandonments));
    }

    /// Returns the waits for the `suspend` call.
    pub fn take_waits(&mut self) -> Vec<StepSpec> {
        mem::take(&mut self.held_waits).into()
    }
}

/// Returns whether the step ends with this call, instead of opening a wait.
pub(super) fn is_outcome(step: &StepSpec) -> bool {
    step.step_type == StepType::Run || step.abandoned || step.error.is_some()
}

/// Returns how the attempt ends after the cluster has rejected these steps.
pub(in crate::worker) fn rejection(steps: &[StepSpec], error: &ClientError) -> (Failure, Option<Interrupt>) {
    let message = match steps {
        [] => format!("cannot update the workflow: {error}"),
        [step] => format!("cannot record step '{}': {error}", step.name),
        [first, others @ ..] => format!("cannot record step '{}' and {} more: {error}", first.name, others.len()),
    };
    match error.known_code() {
        Some(ErrorCode::QueueFull | ErrorCode::Busy) => (message.into(), None),
        Some(ErrorCode::Canceling) => (message.into(), Some(Interrupt::Canceled)),
        _ => (Failure::permanent(message), None),
    }
}

/// Outcomes never share a call with new waits, whose rejection would discard them. The abandonment of a step does not
/// share a call with the result that it overrides.
fn steps_in_call(steps: &VecDeque<StepSpec>) -> usize {
    let Some(first) = steps.front() else { return 0 };
    let mut bytes = 0;
    let mut children = 0;
    let mut names = HashSet::new();
    let fitting = steps.iter().take(STEPS_PER_CALL_MAX).take_while(|step| {
        bytes += step.result.iter().chain(&step.data).chain(&step.jobs).map(|json| json.get().len()).sum::<usize>();
        children += step.jobs.len();
        is_outcome(step) == is_outcome(first)
            && names.insert(Arc::clone(&step.name))
            && bytes <= BYTES_PER_CALL_MAX
            && children <= CHILDREN_PER_CALL_MAX
    });
    fitting.count().max(1)
}

#[cfg(test)]
mod tests {
    use raftq_api::{ErrorBody, ReleaseCause};
    use serde_json::value::{RawValue, to_raw_value};

    use super::*;

    fn children(count: usize) -> StepSpec {
        let jobs = vec![RawValue::NULL.to_owned(); count];
        StepSpec { name: count.to_string().into(), step_type: StepType::Children, jobs, ..StepSpec::default() }
    }

    #[test]
    fn take_call_separates_results_from_waits_and_respects_limits() {
        let large = StepSpec { result: to_raw_value(&"x".repeat(3 << 19)).ok(), ..StepSpec::default() };
        let mut outbox = Outbox::default();
        ["a", "b", "c"].into_iter().for_each(|name| outbox.push(StepSpec { name: name.into(), ..large.clone() }));
        [6000, 4000, 1, 2].into_iter().for_each(|count| outbox.hold_wait(children(count)));
        assert!(!outbox.fits_in_suspension());
        outbox.release_waits();
        assert_eq!([(); 4].map(|()| outbox.take_call().len()), [2, 1, 2, 2]);
    }

    #[test]
    fn rejection_retries_releases_or_fails_by_code() {
        let [full, canceling, forbidden] = ["queue_full", "canceling", "forbidden"].map(|code| {
            let (failure, interrupt) = rejection(&[children(1)], &ClientError::Refused(ErrorBody::new(code, "no")));
            failure.to_lease_call(interrupt)
        });
        assert_eq!(full.outcome.as_deref(), Some("failure"));
        assert_eq!(full.retryable, None);
        assert_eq!(canceling.cause, Some(ReleaseCause::Interrupted));
        assert_eq!(forbidden.retryable, Some(false));
    }
}
