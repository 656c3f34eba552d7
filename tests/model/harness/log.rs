//! A helper for applying short, explicit logs to the core and the model.

use std::sync::Arc;

use raftq_types::{
    applied::CommandResponse,
    command::{
        CancelHow, Claim, ClaimTarget, Command, CommandRequest, EntryClocks, FinishReport, LeaseAction, LeaseItem,
        QueueEntry,
    },
    ids::{ClusterMs, JobId, LeaseId, WallMs},
    job::{Depends, FinalStatuses, JobRef, Json, LeaderTerm, OpSpec, Payload, Spec, Status},
};

use crate::harness::agreement::Pair;

/// One log for the core and the model. Every step is compared.
pub struct Log {
    pub pair: Pair,
    pub cluster_ms: u64,
    pub leader_term: LeaderTerm,
}

impl Log {
    pub fn new() -> Self {
        Self { pair: Pair::new(), cluster_ms: 1_000, leader_term: LeaderTerm { term: 1, node: 1, incarnation: 1 } }
    }

    pub fn entry(&mut self, requests: Vec<CommandRequest>) -> Vec<CommandResponse> {
        let wall = WallMs(1_700_000_000_000 + self.cluster_ms);
        let clocks = EntryClocks { cluster: ClusterMs(self.cluster_ms), wall };
        let entry = QueueEntry { clocks, leader_term: self.leader_term, requests };
        self.pair.apply(&entry).unwrap_or_else(|error| panic!("{error}")).answers
    }

    pub fn run(&mut self, command: Command) -> CommandResponse {
        self.entry(vec![request(command)]).remove(0)
    }

    pub fn submit(&mut self, jobs: Vec<Spec>) -> CommandResponse {
        self.run(Command::Submit { jobs: jobs.into_iter().map(|spec| Ok(Arc::new(spec))).collect(), atomic: false })
    }

    pub fn call(&mut self, job: u64, lease: u64, action: LeaseAction) -> CommandResponse {
        let item = LeaseItem { job: JobId(job), lease: LeaseId(lease), action };
        self.run(Command::Leases { items: vec![item], claim: None })
    }

    pub fn status(&self, job: u64) -> Status {
        self.pair.model.jobs[&JobId(job)].status()
    }
}

pub fn request(command: Command) -> CommandRequest {
    CommandRequest { principal: "alice".into(), key: None, command }
}

pub fn spec() -> Spec {
    Spec::of_ops(vec![OpSpec::new("exec", Payload::Args(Json("{}".into())))])
}

pub fn after(on: JobRef) -> Spec {
    let mut spec = spec();
    spec.ops[0].depends = vec![Depends { on, accept: FinalStatuses::default() }];
    spec
}

pub fn claim(start: bool) -> Claim {
    Claim { max: 10, start, ..Claim::of("w", ClaimTarget::Queues(vec!["default".into()])) }
}

pub fn success(peak_ram_mb: Option<u64>) -> LeaseAction {
    let report = Box::new(FinishReport { peak_ram_mb, ..FinishReport::default() });
    LeaseAction::Success { result: None, jobs: Vec::new(), atomic_children: false, report }
}

pub fn cancel(job: u64, how: CancelHow) -> Command {
    Command::Cancel { ids: vec![JobId(job)], how, reason: None }
}
