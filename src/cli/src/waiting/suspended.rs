//! Reports the waits of suspended workflows, which can last for days or need a person to act.

use raftq_api::{RootCauseView, WaitCause, WaitReasonView, WhyResponse};

use crate::{output::waits, parse::units};

/// The number of stuck children to report. They often share one cause.
const ROOT_CAUSES_MAX: usize = 3;

/// Returns one note for each sleep, each awaited signal and each job that holds up the children. Children that are
/// making progress need no note.
pub fn describe(why: &WhyResponse) -> Vec<String> {
    let id = why.id;
    let own = why.wait_reasons.iter().filter_map(|reason| describe_own_wait(id, reason));
    let mut notes: Vec<String> = own.map(|wait| format!("job {id} is {wait}")).collect();
    if awaits_children(why) {
        let roots = why.root_causes.iter().filter_map(|root| Some((root.id, describe_root(root)?)));
        notes
            .extend(roots.take(ROOT_CAUSES_MAX).map(|(root, cause)| format!("job {id} waits for job {root}: {cause}")));
    }
    notes
}

pub fn awaits_children(why: &WhyResponse) -> bool {
    why.wait_reasons.iter().any(|reason| matches!(reason.cause, WaitCause::Children { .. }))
}

fn describe_own_wait(id: u64, reason: &WaitReasonView) -> Option<String> {
    if !matches!(reason.cause, WaitCause::Sleep { .. } | WaitCause::Signal { .. }) {
        return None;
    }
    let wait = waits::describe(reason, |at| format!("at {}", units::format_time(at)));
    Some(match waits::signal_command(id, &reason.cause) {
        Some(command) => format!("{wait}; send it with `{command}`"),
        None => wait,
    })
}

/// Describes a job that does not continue without intervention.
fn describe_root(root: &RootCauseView) -> Option<String> {
    root.wait_reasons.iter().find_map(|reason| match reason.cause {
        WaitCause::Signal { .. } => describe_own_wait(root.id, reason),
        WaitCause::Failed
        | WaitCause::OnHold
        | WaitCause::Unschedulable
        | WaitCause::QueuePaused
        | WaitCause::AllPaused
        | WaitCause::WorkerPaused
        | WaitCause::PoolInactive
        | WaitCause::NoWorker
        | WaitCause::NoFittingWorker => Some(reason.message.clone()),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn describe_workflow_reports_signal_and_only_stuck_children() {
        let root = |id, cause: WaitCause| raftq_api::RootCauseView {
            id,
            wait_reasons: vec![cause.into()],
            ..Default::default()
        };
        let wait_reasons = vec![
            WaitCause::Children { step: "resize".into(), pending: 2 }.into(),
            WaitCause::Signal { step: "review".into(), signal: "go on".into(), until: None }.into(),
        ];
        let root_causes = vec![root(18, WaitCause::OnHold), root(19, WaitCause::Delay { until: None })];
        assert_eq!(
            describe(&raftq_api::WhyResponse { id: 17, wait_reasons, root_causes, ..Default::default() }),
            [
                "job 17 is waiting for signal go on; send it with `raftq signal 17 'go on' [VALUE]`",
                "job 17 waits for job 18: on hold"
            ]
        );
    }
}
