//! Queues the steps that the worker's thread must record, and divides them into lease calls.

use std::collections::VecDeque;

use raftq_api::{StepSpec, StepType};

use crate::{ClientError, Failure, Interrupt};

/// Well below the size limit of a request. A larger step is sent alone.
const BYTES_PER_CALL_MAX: usize = 4 << 20;
const CHILDREN_PER_CALL_MAX: usize = 10_000;
const STEPS_PER_CALL_MAX: usize = 1000;

#[derive(Default)]
pub(in crate::worker) struct Outbox {
    queue: VecDeque<StepSpec>,
    /// New waits are held back, because they can usually share the call that suspends the job.
    held_waits: VecDeque<StepSpec>,
    was_used: bool,
}

impl Outbox {
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Returns the steps of the next `record` call.
    pub fn take_call(&mut self) -> Vec<StepSpec> {
        self.queue.drain(..steps_in_call(&self.queue)).collect()
    }

    pub(super) fn was_used(&self) -> bool {
        self.was_used
    }

    pub(super) fn push(&mut self, step: StepSpec) {
        self.queue.push_back(step);
        self.was_used = true;
    }

    pub(super) fn hold_wait(&mut self, wait: StepSpec) {
        self.held_waits.push_back(wait);
    }

    pub(super) fn release_waits(&mut self) {
        self.was_used |= !self.held_waits.is_empty();
        self.queue.append(&mut self.held_waits);
    }

    /// Returns the waits for the `suspend` call, and queues those that do not fit.
    pub(super) fn take_waits(&mut self) -> Vec<StepSpec> {
        loop {
            let count = steps_in_call(&self.held_waits);
            if count == self.held_waits.len() {
                return self.held_waits.drain(..).collect();
            }
            self.queue.extend(self.held_waits.drain(..count));
        }
    }
}

/// Returns how the attempt ends after the cluster has rejected these steps.
pub(in crate::worker) fn rejection(steps: &[StepSpec], error: &ClientError) -> (Failure, Option<Interrupt>) {
    let message = match steps {
        [] => format!("cannot suspend the job: {error}"),
        [step] => format!("cannot record step '{}': {error}", step.name),
        [first, others @ ..] => format!("cannot record step '{}' and {} more: {error}", first.name, others.len()),
    };
    match error.code() {
        Some("queue_full" | "busy") => (message.into(), None),
        Some("canceling") => (message.into(), Some(Interrupt::Canceled)),
        _ => (Failure::permanent(message), None),
    }
}

/// Finished code never shares a call with waits, whose rejection would discard its result.
fn steps_in_call(steps: &VecDeque<StepSpec>) -> usize {
    let Some(first) = steps.front() else { return 0 };
    let (mut bytes, mut children) = (0, 0);
    let fitting = steps.iter().take(STEPS_PER_CALL_MAX).take_while(|step| {
        bytes += step.result.iter().chain(&step.jobs).map(|json| json.get().len()).sum::<usize>();
        children += step.jobs.len();
        (step.step_type == StepType::Run) == (first.step_type == StepType::Run)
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
        StepSpec { step_type: StepType::Children, jobs: vec![RawValue::NULL.to_owned(); count], ..StepSpec::default() }
    }

    #[test]
    fn take_call_separates_results_from_waits_and_respects_limits() {
        let large = StepSpec { result: to_raw_value(&"x".repeat(3 << 19)).ok(), ..StepSpec::default() };
        let mut outbox = Outbox::default();
        [large.clone(), large.clone(), large].into_iter().for_each(|step| outbox.push(step));
        [6000, 4000, 1, 2].into_iter().for_each(|count| outbox.hold_wait(children(count)));
        assert_eq!(outbox.take_waits().len(), 2);
        assert_eq!([(); 4].map(|()| outbox.take_call().len()), [2, 1, 2, 0]);
    }

    #[test]
    fn rejection_retries_releases_or_fails_by_code() {
        let [full, canceling, forbidden] = ["queue_full", "canceling", "forbidden"].map(|code| {
            let (failure, interrupt) = rejection(&[children(1)], &ClientError::Refused(ErrorBody::new(code, "no")));
            failure.to_lease_call(interrupt)
        });
        assert_eq!((full.outcome.as_deref(), full.retryable), (Some("failure"), None));
        assert_eq!(canceling.cause, Some(ReleaseCause::Interrupted));
        assert_eq!(forbidden.retryable, Some(false));
    }
}
