//! Removes from a command what the releases of an old feature level never wrote to their logs, so that the tests of
//! old rules replay realistic entries.

use std::sync::Arc;

use raftq_types::{
    command::{
        AttemptFacts, Claim, ClaimTarget, Command, LeaseAction, LeaseActionModifier, ScheduleChange, WorkerChange,
    },
    feature_level::FeatureLevel,
    job::{Spec, is_command},
    resources::Supplies,
};

pub fn shape_for_level(command: &mut Command, level: FeatureLevel) {
    if level >= FeatureLevel(15) {
        return;
    }

    match command {
        Command::Claim(claim) => shape_claim(claim, level.0),
        Command::Leases { items, claim } => {
            claim.iter_mut().for_each(|claim| shape_claim(claim, level.0));
            items.iter_mut().for_each(|item| shape_action(&mut item.action, level.0));
        }
        Command::Worker(change) => shape_worker_change(change, level.0),
        Command::Submit { jobs, .. } | Command::SubmitOnce { jobs, .. } | Command::SubmitAgain { jobs, .. } => {
            jobs.iter_mut().flatten().for_each(|spec| shape_spec(spec, level.0));
        }
        Command::Edit { edit, .. } | Command::EditNeeds { edit, .. } => {
            edit.spec.iter_mut().flatten().for_each(|spec| shape_spec(spec, level.0));
        }
        Command::Schedule(ScheduleChange::Put { definition, .. }) => shape_spec(&mut definition.spec, level.0),
        Command::IfVersion { command, .. } | Command::As(_, command) => shape_for_level(command, level),
        _ => {}
    }
}

fn shape_claim(claim: &mut Claim, level: u32) {
    if level < 13 {
        claim.step_outcomes = false;
        claim.rivals.iter_mut().for_each(|rival| rival.step_outcomes = false);
    }
    if level < 12 {
        claim.start_rerunnable = false;
        claim.steps = false;
        claim.rivals.clear();
        claim.gpu_ids.clear();
        claim.gpu_jobs_only = false;
        claim.instance = 0;
    }
    if level < 11 {
        claim.named_resources = Supplies::default();
        claim.largest_first = false;

        // Only the pool prefetched. A claim must request a job, so a worker without a free slot claimed from no queue.
        if let (ClaimTarget::Ahead { queues, slots }, false) = (&claim.wanted, claim.pool) {
            let queues = if *slots > 0 { queues.clone() } else { Vec::new() };
            claim.max = (*slots).max(1);
            claim.wanted = ClaimTarget::Queues(queues);
        }
    }
}

fn shape_action(action: &mut LeaseAction, level: u32) {
    match action {
        LeaseAction::ReleaseWithCause { delay_ms, reason, .. } if level < 12 => {
            *action = LeaseAction::Release { delay_ms: *delay_ms, reason: reason.take() };
        }
        LeaseAction::With(inner, LeaseActionModifier::Inherit(_)) => {
            shape_action(inner, level);
            *action = (**inner).clone();
        }
        LeaseAction::With(inner, _) => shape_action(inner, level),
        _ => {
            action.jobs_mut().iter_mut().flatten().for_each(|spec| shape_spec(spec, level));
            if let Some(report) = action.report_mut().filter(|_| level < 13) {
                report.summary = None;
                if level < 11 {
                    report.facts = AttemptFacts::default();
                }
            }
        }
    }
}

fn shape_worker_change(change: &mut WorkerChange, level: u32) {
    let WorkerChange::Register(worker) = change else { return };
    if level < 13 {
        worker.claims = None;
        worker.gpu_host = None;
    }
    if level < 12 {
        worker.gpu_ids.clear();
    }
    if level < 11 {
        let (id, info, queues) = (worker.id.clone(), worker.info.clone(), worker.queues.clone());
        let resources = worker.resources;
        *change = match worker.ttl_ms {
            None => WorkerChange::Pool { id, info, resources: resources.unwrap_or_default() },
            Some(ttl_ms) if queues.is_empty() || level < 7 => WorkerChange::Put { id, info, ttl_ms, resources },
            Some(ttl_ms) => WorkerChange::Serving { id, info, ttl_ms, resources, queues },
        };
    }
}

fn shape_spec(spec: &mut Arc<Spec>, level: u32) {
    let spec = Arc::make_mut(spec);
    spec.table = None;
    if level < 12 {
        spec.index = None;
        spec.params = None;
        spec.origin = None;
        let runs_command = |op: u32| spec.ops.get(op as usize).is_some_and(|op| is_command(&op.kind));
        spec.policy.time_limits_ms.retain(|op, _| !runs_command(*op));
    }
}
