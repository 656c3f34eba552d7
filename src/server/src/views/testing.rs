//! A queue without a node. Tests send it API requests as JSON and inspect the results of the query functions.

use std::sync::Arc;

use raftq_api::{
    ClaimRequest, Field, JobParts, PolicyRequest, WorkerRequest, decode, decode_leases, decode_submission,
};
use raftq_core::{State, rows::RowReader, testing::TestReplica};
use raftq_types::{
    access::{Role, Roles, Token},
    applied::{ClaimGrant, CommandResponse},
    command::Command,
    ids::{JobId, WallMs},
};
use serde_json::{Value, json};

use super::{jobs::read, read_scope::ReadScope};

#[derive(Default)]
pub struct TestQueue(TestReplica);

impl TestQueue {
    pub fn state(&self) -> &State {
        &self.0.state
    }

    pub fn rows(&self) -> &dyn RowReader {
        &self.0.rows
    }

    /// Reads a live or finished job as a handler would.
    pub fn job(&self, id: JobId, fields: &[Field]) -> JobParts {
        let ended = || read::read_finished_job(self.rows(), id);
        read::read_live_job(self.state(), id, fields).or_else(ended).expect("the job exists")
    }

    pub fn submit(&mut self, spec: Value) -> JobId {
        self.submit_all(&[spec])[0]
    }

    pub fn submit_all(&mut self, specs: &[Value]) -> Vec<JobId> {
        let batch = json!({ "jobs": specs }).to_string();
        let submission = decode_submission(batch.as_bytes(), "test").unwrap();
        let CommandResponse::Submitted(jobs) = self.apply(submission.into_command()) else {
            panic!("no answer to a batch")
        };
        jobs.into_iter().map(|job| job.unwrap().id).collect()
    }

    /// Applies a claim and returns the granted leases.
    pub fn claim(&mut self, request: &Value) -> Vec<ClaimGrant> {
        let request: ClaimRequest = decode(request.to_string().as_bytes()).unwrap();
        let CommandResponse::Claimed(grants) = self.apply(Command::Claim(request.into_queue().unwrap())) else {
            panic!("no answer to a claim")
        };
        grants.into_iter().map(|grant| grant.unwrap()).collect()
    }

    /// Finishes the lease with this report.
    pub fn finish(&mut self, claimed: &ClaimGrant, report: &Value) {
        let mut item = json!({ "job": claimed.job, "lease": claimed.lease, "do": "finish" });
        item.as_object_mut().unwrap().extend(report.as_object().unwrap().clone());
        let calls = decode_leases(json!({ "items": [item] }).to_string().as_bytes()).unwrap();
        let (items, refused) = calls.apart().unwrap();
        assert!(refused.is_empty(), "{refused:?}");
        let CommandResponse::Leases { results, .. } = self.apply(Command::Leases { items, claim: None }) else {
            panic!("no answer to a report")
        };
        assert!(results.iter().all(Result::is_ok), "{results:?}");
    }

    pub fn register(&mut self, worker: &str, entry: &Value) {
        let entry: WorkerRequest = decode(entry.to_string().as_bytes()).unwrap();
        self.apply(Command::Worker(entry.into_queue(worker.into()).unwrap()));
    }

    /// Moves the clocks of the next command forward.
    pub fn advance(&mut self, ms: u64) {
        self.0.advance(ms);
    }

    pub fn set_policy(&mut self, policy: &Value) {
        let policy: PolicyRequest = decode(policy.to_string().as_bytes()).unwrap();
        self.apply(policy.into());
    }

    /// Applies a command and asserts that it was not rejected.
    pub fn apply(&mut self, command: Command) -> CommandResponse {
        let response = self.0.apply("test", None, command).answers.remove(0);
        assert!(!matches!(response, CommandResponse::Refused(_)), "{response:?}");
        response
    }
}

/// Returns the visibility of a token that can read only these queues.
pub fn reader_scope(queues: &str) -> ReadScope {
    let token = Token {
        name: "reader".into(),
        user: "ann".into(),
        roles: Roles::from_roles([Role::Read]),
        queues: vec![queues.into()],
        speaks_for_others: false,
        run_as: None,
        digest: [0; 32],
        expires_at: None,
        revoked_at: None,
        purpose: raftq_types::access::TokenPurpose::General,
        created_at: WallMs(0),
        created_by: "root".into(),
        tenant: None,
        first: None,
        successor: None,
    };
    ReadScope::for_token(&Arc::new(token), &"ann".into(), true).expect("it is limited")
}
