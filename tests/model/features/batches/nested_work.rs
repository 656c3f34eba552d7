//! Keyed jobs that submit jobs to other groups, with random edits, removals, failures and holds.

use std::collections::BTreeMap;

use raftq_types::{
    command::{Command, MemberReplacement},
    feature_level::FeatureLevel,
    ids::JobId,
    job::{JobRef, Origin, Spec, Status},
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IteratorRandom};

use crate::harness::{
    batches::{GROUP, callback, resubmit},
    generate::StateView,
    jobs::{failure, in_group},
    log::success,
    replica::Replica,
};

const PARTS: &str = "parts";
const LEAVES: &str = "leaves";

/// A table whose rows submit as many keyed parts as their revision. Each part submits one job without a key.
struct Script {
    replica: Replica,
    /// The revision and the job of each row.
    rows: BTreeMap<&'static str, (u64, JobId)>,
}

#[test]
fn edit_nested_script_at_random_leaves_only_the_final_work() {
    for seed in 0..60 {
        assert!(converges(Replica::new(), seed), "seed {seed}");
    }
    assert!(!(0..60).all(|seed| converges(Replica::at(FeatureLevel(14)), seed)));
}

#[test]
fn retry_row_keeps_its_parts() {
    let mut replica = Replica::new();
    let [row] = resubmit(&mut replica, [keyed(GROUP, "row", 1)]);
    replica.start(row);
    let [part] = resubmit(&mut replica, [from(row, keyed(PARTS, "part", 1))]);
    replica.call(row, failure());

    assert_eq!(resubmit(&mut replica, [keyed(GROUP, "row", 1)]), [row]);
    replica.start(row);

    assert_eq!(resubmit(&mut replica, [from(row, keyed(PARTS, "part", 1))]), [part]);
}

#[test]
fn replace_row_cancels_the_merge_that_waits_for_its_parts() {
    let mut replica = Replica::new();
    let [row] = resubmit(&mut replica, [keyed(GROUP, "row", 1)]);
    replica.start(row);
    resubmit(&mut replica, [from(row, keyed(PARTS, "part", 1))]);
    replica.call(row, success(None));
    let [merge] = resubmit(&mut replica, [keyed_after(JobRef::Group(PARTS.into()), Status::Success)]);

    resubmit(&mut replica, [keyed(GROUP, "row", 2)]);

    assert_eq!(replica.status(merge), Status::Canceled);
}

fn converges(replica: Replica, seed: u64) -> bool {
    let mut random = StdRng::seed_from_u64(seed);
    let mut script = Script { replica, rows: BTreeMap::new() };

    for _ in 0..25 {
        let name = if random.random_bool(0.5) { "a" } else { "b" };
        let ready = script.ready().into_iter().choose(&mut random);
        match (random.random_range(0..12), ready) {
            (0, _) => script.prune(name),
            (1, _) => script.replica.reload(),
            (2, Some(id)) => script.replica.accept(Command::Hold { ids: vec![id], reason: None }),
            (3..9, Some(id)) => script.run(id, random.random_bool(0.3)),
            _ => script.submit(name, random.random_range(0..3)),
        }
    }

    let suspended = script.replica.live_jobs().filter(|job| job.status() == Status::Suspended);
    let ids = suspended.map(|job| job.id).collect();
    script.replica.run(Command::Requeue { ids });
    while let Some(id) = script.ready().pop() {
        script.run(id, false);
    }
    script.has_only_final_work()
}

impl Script {
    fn submit(&mut self, name: &'static str, revision: u64) {
        let [id] = resubmit(&mut self.replica, [keyed(GROUP, name, revision)]);
        self.rows.insert(name, (revision, id));
    }

    fn prune(&mut self, name: &str) {
        let Some((_, old)) = self.rows.remove(name) else { return };
        let replacements = vec![MemberReplacement { old, new: None }];
        self.replica.accept(Command::ReplaceMembers { group: GROUP.into(), replacements });
    }

    fn ready(&self) -> Vec<JobId> {
        self.replica.live_jobs().filter(|job| job.status() == Status::Queued).map(|job| job.id).collect()
    }

    /// Only a row can fail, because the retry of a part would submit its leaf twice.
    fn run(&mut self, id: JobId, row_fails: bool) {
        let spec = self.replica.spec(id).expect("is live").clone();
        self.replica.start(id);

        let is_row = spec.groups.contains(GROUP);
        if is_row {
            for part in 0..spec.revision.expect("is keyed") {
                let key = format!("{}-{part}", spec.unique.as_deref().expect("is keyed"));
                resubmit(&mut self.replica, [from(id, keyed(PARTS, &key, 1))]);
            }
        } else if spec.groups.contains(PARTS) {
            self.replica.submit(from(id, in_group(LEAVES)));
        }
        self.replica.call(id, if is_row && row_fails { failure() } else { success(None) });
    }

    fn has_only_final_work(&self) -> bool {
        let expected = self.rows.values().map(|(revision, _)| *revision as usize).sum::<usize>();
        let parts = members(&self.replica, PARTS);
        let is_current = |part: &JobId| {
            let key = self.replica.spec(*part).and_then(|spec| spec.unique.clone()).expect("is keyed");
            self.rows.get(&key[..1]).is_some_and(|(_, row)| row < part)
        };
        parts.len() == expected && parts.iter().all(is_current) && members(&self.replica, LEAVES).len() == expected
    }
}

fn members(replica: &Replica, group: &str) -> Vec<JobId> {
    let members = replica.state.group_members(&replica.rows, &group.into(), None);
    let mut ids = members.candidates_after(&replica.rows, JobId(0), usize::MAX);
    ids.retain(|id| members.contains(&replica.rows, *id, false));
    ids
}

pub(super) fn keyed(group: &str, key: &str, revision: u64) -> Spec {
    Spec { unique: Some(key.into()), revision: Some(revision), ..in_group(group) }
}

pub(super) fn keyed_after(on: JobRef, status: Status) -> Spec {
    let mut spec = Spec { ops: callback(status).ops, ..keyed("after", "after", 1) };
    spec.ops[0].depends[0].on = on;
    spec
}

pub(super) fn from(sender: JobId, spec: Spec) -> Spec {
    Spec { origin: Some(Origin::RunningJob(sender)), ..spec }
}
