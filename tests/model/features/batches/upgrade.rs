//! Groups of feature level 11 become batches, and count their members alike at every level.

use raftq_types::{command::Command, feature_level::FeatureLevel, job::Status};

use crate::harness::{
    batches::{GROUP, GROUP_IDLE_MS, callback, member, success_with, try_submit},
    generate::StateView,
    replica::{GROUP_TOTALS_LEVEL, Replica},
};

#[test]
fn upgrade_with_waiting_callbacks_keeps_failures_and_follows_children() {
    for is_repaired in [true, false] {
        let mut replica = Replica::at(GROUP_TOTALS_LEVEL);
        let [failed, parent] = [(); 2].map(|()| replica.submit(member()));
        let callbacks = replica.submit_callbacks();
        replica.run_to_failure(failed);

        replica.state.set_level(FeatureLevel::NEWEST);
        replica.start(parent);
        replica.reload();
        replica.call(parent, success_with(vec![member()]));

        if is_repaired {
            replica.accept(Command::Requeue { ids: vec![failed] });
            replica.run_to_success(failed);
        } else {
            replica.accept(Command::Delete { ids: vec![failed] });
        }
        assert_eq!(callbacks.map(|id| replica.status(id)), [Status::Blocked; 2]);

        replica.run_to_success(replica.last_job());
        assert_eq!(callbacks.map(|id| replica.status(id) == Status::Queued), [is_repaired, !is_repaired]);
        assert_eq!(replica.counts().total(), 3);
    }
}

#[test]
fn upgrade_with_finished_group_keeps_its_outcome() {
    let mut replica = Replica::at(GROUP_TOTALS_LEVEL);
    let failed = replica.submit(member());
    replica.run_to_failure(failed);

    replica.state.set_level(FeatureLevel::NEWEST);
    assert_eq!(replica.counts().errors, 1);
    assert!(replica.state.group_members(&replica.rows, &GROUP.into(), None).contains(&replica.rows, failed, false));
    assert_eq!(replica.outcome_for_new_callback(), Status::Canceled);

    replica.submit(member());
    assert_eq!(replica.counts().errors, 1);
}

#[test]
fn submit_to_idle_group_forgets_its_failures_before_level_16_unless_a_member_is_live() {
    for level in (GROUP_TOTALS_LEVEL.0..=FeatureLevel::NEWEST.0).map(FeatureLevel) {
        for has_live_member in [false, true] {
            let mut replica = Replica::at(level);
            let [failed, other] = [(); 2].map(|()| replica.submit(member()));
            replica.run_to_failure(failed);
            if !has_live_member {
                replica.run_to_success(other);
            }
            replica.advance(GROUP_IDLE_MS);

            replica.submit(member());

            assert_eq!(
                replica.counts().errors,
                u64::from(has_live_member || level.rules().explicit_batches),
                "{level:?}"
            );
        }
    }
}

#[test]
fn upgrade_with_ended_batch_keeps_its_results_and_honors_only_a_reset() {
    for is_reset in [false, true] {
        let mut replica = Replica::at(FeatureLevel(15));
        let old = replica.submit(member());
        replica.run_to_success(old);
        replica.submit_callbacks();
        if is_reset {
            replica.accept(Command::EndBatch { group: GROUP.into() });
        }

        replica.state.set_level(FeatureLevel::NEWEST);
        assert_eq!(replica.results(None), [old]);

        let [_, on_success] = try_submit(&mut replica, [member(), callback(Status::Success)]);
        assert_eq!(on_success.is_ok(), is_reset);
        assert_eq!(replica.results(None).contains(&old), !is_reset);
    }
}
