//! The work behind a simulated job, and the job's history.

use std::collections::BTreeSet;

use raftq_types::{
    command::{AttemptFacts, FinishReport, LeaseAction},
    fail_reason,
    ids::Priority,
    job::{Needs, Spec},
    resources::GPU,
};

use crate::harness::log::{spec, success};

#[derive(Clone)]
pub struct Task {
    pub spec: Spec,
    pub program: &'static str,
    pub run_ms: u64,
    /// Whether the next run exceeds its memory limit.
    pub exceeds_memory: bool,
    pub ran_out_of_memory: bool,
    /// The worker processes that could not find the program, by instance.
    pub missing_on: BTreeSet<u64>,
    pub grants: u32,
}

impl Task {
    pub fn new(queue: &str, run_s: u64) -> Self {
        Self {
            spec: Spec { queue: queue.into(), ..spec() },
            program: "sh",
            run_ms: run_s * 1_000,
            exceeds_memory: false,
            ran_out_of_memory: false,
            missing_on: BTreeSet::new(),
            grants: 0,
        }
    }

    /// Returns a short job that needs this program.
    pub fn command(queue: &str, program: &'static str) -> Self {
        Self { program, ..Self::new(queue, 2) }
    }

    pub fn tenant(mut self, tenant: &str) -> Self {
        self.spec.tenant = Some(tenant.into());
        self
    }

    pub fn kind(mut self, kind: &str) -> Self {
        self.spec.ops[0].kind = kind.into();
        self
    }

    pub fn priority(mut self, priority: i64) -> Self {
        self.spec.priority = Some(Priority(priority));
        self
    }

    pub fn limit(mut self, name: &str) -> Self {
        self.spec.limits.push((name.into(), None));
        self
    }

    pub fn gpus_milli(mut self, milli: u64) -> Self {
        self.spec.resources.insert(GPU.into(), milli);
        self
    }

    pub fn gpus(self, count: u64) -> Self {
        self.gpus_milli(count * 1_000)
    }

    pub fn cores(mut self, cores: u32) -> Self {
        self.spec.needs.get_or_insert_default().cores_milli = cores * 1_000;
        self
    }

    pub fn declares_s(mut self, time_s: u64) -> Self {
        self.spec.needs.get_or_insert_default().time_s = time_s;
        self
    }

    /// Makes the first run exceed its memory limit, and allows retries.
    pub fn exceeding_memory(mut self) -> Self {
        self.exceeds_memory = true;
        self.spec.policy.retries = 2;
        self.spec.policy.backoff_base_ms = 10_000;
        self
    }

    pub fn needs(&self) -> Needs {
        self.spec.needs.unwrap_or_default()
    }

    /// Completes a run and returns the worker's report.
    pub fn finish(&mut self) -> LeaseAction {
        if !self.exceeds_memory {
            return success(None);
        }

        self.exceeds_memory = false;
        self.ran_out_of_memory = true;
        failure(fail_reason::RAM, FinishReport { peak_ram_mb: Some(900), ..FinishReport::default() })
    }

    /// Records that a worker process lacks the program, and returns the worker's report.
    pub fn fail_to_start(&mut self, instance: u64) -> LeaseAction {
        self.missing_on.insert(instance);
        let facts = AttemptFacts { process_started: Some(false), ..AttemptFacts::default() };
        let error = Some(format!("cannot find {}", self.program).into());
        let report = FinishReport { wall_ms: Some(0), peak_ram_mb: Some(0), error, facts, ..FinishReport::default() };
        failure(fail_reason::NOT_FOUND, report)
    }
}

fn failure(reason: &str, report: FinishReport) -> LeaseAction {
    LeaseAction::Failure { fail_reason: reason.into(), retryable: None, delay_ms: None, report: Box::new(report) }
}
