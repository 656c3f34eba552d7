//! Many workflows wait for one job, so a small entry concerns much more data than it contains.

use raftq_types::{
    applied::CommandResponse,
    command::{Claim, ClaimTarget, Command, LeaseAction},
    ids::JobId,
    job::{Json, Spec},
    workflow::{NewStep, NewSteps, StepAction},
};

use super::{users::items, workers::lease_item};
use crate::{
    harness::log::{claim, spec},
    properties::run::Run,
};

const WORKFLOWS: usize = 64;
const RESULT_BYTES: usize = 1 << 20;

pub fn finish_shared_child(run: &mut Run) {
    let response = run.send_as_node(Command::Submit { jobs: items(vec![spec(); WORKFLOWS]), atomic: true });
    let CommandResponse::Submitted(results) = response else { return };
    let parents: Vec<JobId> = results.iter().flatten().map(|submitted| submitted.id).collect();
    let Some(first) = parents.first() else { return };
    let child = Spec { unique: Some(format!("catalog-{first}").into()), ..spec() };
    let step = NewStep { name: "catalog".into(), action: StepAction::Children { count: 1 } };
    claim_and_call(run, &parents, &LeaseAction::Suspend(NewSteps { steps: vec![step], jobs: items(vec![child]) }));

    let children: Vec<JobId> = run.api().children(*first).iter().map(|child| child.id).collect();
    let result = Some(Json("1".repeat(RESULT_BYTES).into()));
    let success = LeaseAction::Success { result, jobs: Vec::new(), atomic_children: false, report: Box::default() };
    claim_and_call(run, &children, &success);
    run.advance(0);
    // The other actions would otherwise choose mostly among these jobs.
    run.send_as_node(Command::Delete { ids: parents });
}

fn claim_and_call(run: &mut Run, ids: &[JobId], action: &LeaseAction) {
    let wanted = ClaimTarget::Ids(ids.to_vec());
    run.send_as_node(Command::Claim(Claim { wanted, max: ids.len() as u32, steps: true, ..claim(true) }));
    let items = ids.iter().filter_map(|id| lease_item(run, *id, action.clone())).collect();
    run.send_as_node(Command::Leases { items, claim: None });
}
