//! Runs the core and the model on the same log.

use std::{
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind},
};

use raftq_core::{
    RestorePoint,
    rows::{TypedRows, keys},
    state::invariants,
    testing::TestReplica,
};
use raftq_types::{
    applied::{ApplyResult, CommandResponse},
    command::{CommandRequest, QueueEntry},
    feature_level::FeatureLevel,
    ids::{Index, JobId},
};

use super::{
    compare::{adopt_jitter, plain, same_jobs, same_stop_requests},
    effects::same_effects,
    rows::same_rows,
    views::{same_histories, same_memory, same_views},
};
use crate::harness::{
    encoded_sizes,
    generate::{EntrySeed, RequestBuilder},
    guarantees::Guarantees,
    reference::Model,
    replica::empty_core,
};

pub struct Pair {
    pub model: Model,
    pub core: TestReplica,
    pub builder: RequestBuilder,
    guarantees: Guarantees,
    index: Index,
    /// The requests and the core's responses, printed if the test fails.
    trace: Vec<String>,
}

/// One step of a log: an entry, and sometimes a restore before it.
pub struct LogStep {
    pub level: FeatureLevel,
    pub restore_point: Option<RestorePoint>,
    pub entry: QueueEntry,
}

impl Pair {
    pub fn new() -> Self {
        Self {
            model: Model::default(),
            core: empty_core(FeatureLevel::NEWEST),
            builder: RequestBuilder::new(),
            guarantees: Guarantees::default(),
            index: Index(0),
            trace: Vec::new(),
        }
    }

    /// Turns the seed into an entry, applies it on both sides, and compares.
    pub fn step(&mut self, seed: &EntrySeed) -> Result<LogStep, String> {
        let restore_point = self.restore_point(seed);
        if let Some(restore_point) = &restore_point {
            self.model.restore(restore_point);
            self.restore(restore_point).map_err(|error| self.with_trace(&error))?;
        }

        let before = self.model.clone();
        let (requests, in_model) = self.requests(seed);
        let clocks = self.model.now;
        let leader_term = self.model.leader_term;
        let entry = QueueEntry { clocks, leader_term, requests };

        self.compare(&entry, before, in_model)?;
        Ok(LogStep { level: FeatureLevel::NEWEST, restore_point, entry })
    }

    /// Returns the requests that the seed produces in the model's current state, and the model's responses.
    pub fn model_only(&mut self, seed: &EntrySeed) -> (Vec<CommandRequest>, Vec<CommandResponse>) {
        if let Some(restore_point) = self.restore_point(seed) {
            self.model.restore(&restore_point);
            self.index = restore_point.index;
        }
        self.requests(seed)
    }

    fn restore_point(&self, seed: &EntrySeed) -> Option<RestorePoint> {
        seed.restore.map(|paused| self.builder.restore_point(&self.model, paused))
    }

    fn requests(&mut self, seed: &EntrySeed) -> (Vec<CommandRequest>, Vec<CommandResponse>) {
        let (clocks, leader_term) = self.builder.begin(seed);
        self.index = Index(self.index.0 + 1);
        self.model.begin(self.index, clocks, leader_term);
        let mut requests = Vec::new();
        let mut answers = Vec::new();
        for (key, step) in &seed.requests {
            let request = self.builder.request(&self.model, *key, step);
            let answer = self.model.request(&request);
            self.builder.record_response(&answer);
            requests.push(request);
            answers.push(answer);
        }
        (requests, answers)
    }

    /// Restores the core as a node does, from rows.
    fn restore(&mut self, restore_point: &RestorePoint) -> Result<(), String> {
        self.trace.push(format!("{restore_point:?}"));
        self.index = restore_point.index;
        self.core.restart();
        let restore = AssertUnwindSafe(|| self.core.restore(restore_point));
        catch_unwind(restore).map_err(|panic| format!("the core panicked: {}", panic_message(&*panic)))?;
        self.guarantees.restored();
        self.agree()
    }

    /// Reloads the core from the stored rows.
    pub fn restart(&mut self) -> Result<(), String> {
        self.trace.push("a restart".to_owned());
        self.core.restart();
        self.agree().map_err(|error| self.with_trace(&error))
    }

    fn with_trace(&self, difference: &str) -> String {
        format!("{difference}\n\n{}\n", self.trace.join("\n"))
    }

    /// Checks that a restart would load the current state.
    pub fn check_memory(&self) -> Result<(), String> {
        let same =
            same_memory(&self.core.state, &self.core.rows).and_then(|()| same_histories(&self.model, &self.core.rows));
        same.map_err(|error| self.with_trace(&error))
    }

    /// Applies an entry to both sides and compares.
    pub fn apply(&mut self, entry: &QueueEntry) -> Result<ApplyResult, String> {
        self.index = Index(self.index.0 + 1);
        let before = self.model.clone();
        let in_model = self.model.apply(self.index, entry);
        self.compare(entry, before, in_model)
    }

    fn compare(
        &mut self,
        entry: &QueueEntry,
        before: Model,
        mut in_model: Vec<CommandResponse>,
    ) -> Result<ApplyResult, String> {
        let applied = self.apply_to_core(entry).map_err(|error| self.with_trace(&error))?;

        // The model has no batches, so it repeats the entry if a resubmitted key has repaired a member of one.
        let repairs = self.repairs_in_batches();
        if !repairs.is_empty() {
            self.model = before;
            self.model.inputs.repairs = repairs;
            in_model = self.model.apply(self.index, entry);
        }

        self.differ(entry, &in_model, &applied).map_err(|error| self.with_trace(&error))?;
        Ok(applied)
    }

    /// Returns the successors that only the core knows.
    fn repairs_in_batches(&self) -> BTreeMap<JobId, JobId> {
        let rows = &self.core.rows;
        let successor_of = |id: JobId| match self.core.state.job(id) {
            Some(job) => job.extras().place_taken_by,
            None => rows.read(keys::Ended(id)).or_else(|| rows.read(keys::Archived(id)))?.job.extras().place_taken_by,
        };

        let keyed = self.model.jobs.values().filter(|job| job.spec.unique.is_some());
        let successors = keyed.filter_map(|job| Some((job.id, successor_of(job.id)?)));
        successors.filter(|(old, new)| self.model.inputs.successors.get(old) != Some(new)).collect()
    }

    /// Turns a panic of the core into an error, so that the trace is printed.
    fn apply_to_core(&mut self, entry: &QueueEntry) -> Result<ApplyResult, String> {
        let QueueEntry { clocks, leader_term, requests } = entry;
        let cluster = clocks.cluster;
        let wall = clocks.wall;
        let node = leader_term.node;
        self.trace.push(format!(
            "entry {}: cluster {cluster}, wall {wall}, node {node}, term {}",
            self.index, leader_term.term
        ));

        let apply = AssertUnwindSafe(|| self.core.apply_entry(entry));
        let applied = catch_unwind(apply).map_err(|panic| {
            self.trace.extend(requests.iter().map(describe));
            format!("the core panicked: {}", panic_message(&*panic))
        })?;

        let changes = self.core.state.take_changes();
        encoded_sizes::check(entry, &applied, &changes)?;
        self.core.rows.store(changes);
        for (request, answer) in requests.iter().zip(&applied.answers) {
            self.trace.push(format!("{}\n    -> {}", describe(request), short(&format!("{answer:?}"))));
        }
        Ok(applied)
    }

    fn check_invariants(&self) -> Result<(), String> {
        let check = AssertUnwindSafe(|| invariants::check(&self.core.state));
        catch_unwind(check).map_err(|panic| format!("an invariant is broken: {}", panic_message(&*panic)))
    }

    fn agree(&mut self) -> Result<(), String> {
        adopt_jitter(&mut self.model, &self.core.state);
        same_jobs(&self.model, &self.core.rows)?;
        same_views(&self.model, &self.core.state)?;
        same_stop_requests(&self.model, &self.core.state)?;
        same_rows(&self.model, &self.core.rows)?;
        self.check_invariants()?;
        // The core chooses the numbers of the notices.
        self.model.failures.notices = self.core.state.notices().clone();
        Ok(())
    }

    fn differ(
        &mut self,
        entry: &QueueEntry,
        in_model: &[CommandResponse],
        applied: &ApplyResult,
    ) -> Result<(), String> {
        if applied.answers.len() != in_model.len() {
            return Err(format!("{} answers to {} requests", applied.answers.len(), in_model.len()));
        }
        for (number, (in_model, in_core)) in in_model.iter().zip(&applied.answers).enumerate() {
            let in_model = plain(in_model);
            let in_core = plain(in_core);
            if in_model != in_core {
                return Err(format!("answer {number}: the model says {in_model:?}, the core {in_core:?}"));
            }
        }
        self.agree()?;
        same_effects(&self.model, &applied.effects)?;
        self.guarantees.check(entry, applied, self.core.state.next_deadline(), &self.core.rows)
    }
}

fn describe(request: &CommandRequest) -> String {
    let CommandRequest { principal, key, command } = request;
    format!("  {principal} {key:?} {}", short(&format!("{command:?}")))
}

/// Truncates a string, because a megabyte of output makes a failure hard to read.
pub fn short(text: &str) -> String {
    const ENDS: usize = 2_000;
    let mut offsets = text.char_indices().map(|(at, _)| at);
    match (offsets.nth(ENDS), offsets.nth_back(ENDS)) {
        (Some(head), Some(tail)) => format!("{} ... {} bytes ... {}", &text[..head], tail - head, &text[tail..]),
        _ => text.to_owned(),
    }
}

fn panic_message(panic: &(dyn std::any::Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("in words of its own")
}
