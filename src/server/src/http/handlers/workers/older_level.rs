//! Serves workers that support undos while the cluster is at feature level 15, which can store nothing about them.
//!
//! Such a worker runs as if it had no such support. Only the calls whose guarantees would be lost are rejected.

use std::collections::BTreeMap;

use raftq_api::LeaseItem;
use raftq_types::{
    command::{self, LeaseAction},
    refusal::{Refusal, StateCause},
    workflow::is_change_marker,
};

/// Removes what this level can do without. A divergence becomes a failure, which a retry repairs.
pub fn simplify(item: &mut LeaseItem) {
    item.steps.iter_mut().for_each(|step| step.digest = None);
    if &*item.verb == "finish" {
        item.step_failed = false;
        item.undos.clear();
    }

    if let Some(divergence) = item.diverged.take() {
        *item = LeaseItem {
            job: item.job,
            lease: item.lease,
            verb: "finish".into(),
            outcome: Some("failure".into()),
            fail_reason: Some("invalid_step".into()),
            error: Some(divergence.message),
            retryable: Some(false),
            ..LeaseItem::default()
        };
    }
}

/// Moves the calls that declare an undo or mark a code change to `rejections`, which has positions in the request.
pub fn reject_unsupported(items: &mut Vec<command::LeaseItem>, rejections: &mut BTreeMap<usize, Refusal>) {
    let mut position = 0;
    items.retain(|item| {
        while rejections.contains_key(&position) {
            position += 1;
        }
        let feature = unsupported_feature(&item.action);
        rejections
            .extend(feature.map(|feature| (position, StateCause::NeedsUpgrade { feature: feature.into() }.into())));
        position += 1;
        feature.is_none()
    });
}

fn unsupported_feature(action: &LeaseAction) -> Option<&'static str> {
    let (LeaseAction::Record(new) | LeaseAction::Suspend(new)) = action.unmodified() else { return None };
    if action.has_history_report() {
        return Some("a step with an undo");
    }
    new.steps.iter().any(|step| is_change_marker(&step.name)).then_some("marking a code change")
}
