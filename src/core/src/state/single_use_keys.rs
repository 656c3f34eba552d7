//! Single-use idempotency names, which were used for one request with number 0. Requires feature level 9.
//!
//! Web applications generate a random name for each request. As a regular name ([`super::idempotency_keys`]), each
//! would take two rows and several hundred bytes of memory, and 1,000 requests per second would reach the name limit. A
//! single-use name has one row, which is adjacent to the rows from the same few seconds. Memory holds only a
//! fingerprint and the time of use.
//!
//! Fingerprints are unique, so a lookup reads at most one row. A name becomes a regular name if its fingerprint is
//! taken or when it is used with a second number. Clients notice the difference only at the limit for regular names.
//!
//! Rejected alternative: without fingerprints in memory, every member would look up each new name on disk.

use std::collections::{BTreeMap, BTreeSet};

use raftq_types::{ids::ClusterMs, limits};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::{
    rows::{RowReader, TypedRows, keys},
    state::idempotency_keys::{USE_STEP_MS, round_use_time},
};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SingleUseKeys {
    /// The time bucket of the last use, by fingerprint.
    steps: BTreeMap<u32, u32>,
    by_use: BTreeSet<KeyLocation>,
}

/// The storage location of a single-use name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyLocation {
    /// The time of the last use, in units of [`USE_STEP_MS`].
    step: u32,
    fingerprint: u32,
}

impl KeyLocation {
    /// Returns the location for a name that is used at `now`. Returns `None` only after more than a thousand years.
    pub fn new(principal: &str, name: &str, now: ClusterMs) -> Option<Self> {
        let step = u32::try_from(round_use_time(now).0 / USE_STEP_MS).ok()?;
        Some(Self { step, fingerprint: fingerprint(principal, name) })
    }

    pub fn row_key(self) -> keys::SingleKey {
        keys::SingleKey(self.step, self.fingerprint)
    }

    pub fn last_used(self) -> ClusterMs {
        ClusterMs(u64::from(self.step) * USE_STEP_MS)
    }

    fn expires_at(self) -> ClusterMs {
        self.last_used().after(limits::KEY_UNUSED_MS)
    }
}

/// Part of the stored format: it must never change.
pub fn fingerprint(principal: &str, name: &str) -> u32 {
    xxh3_64_with_seed(name.as_bytes(), xxh3_64(principal.as_bytes())) as u32
}

impl SingleUseKeys {
    pub fn load(rows: &dyn RowReader) -> Self {
        let places = rows.scan_all().map_all(|keys::SingleKey(step, fingerprint), _| KeyLocation { step, fingerprint });
        let steps = places.iter().map(|place| (place.fingerprint, place.step)).collect();
        Self { steps, by_use: places.into_iter().collect() }
    }

    /// Returns the location of this name, or of another name with the same fingerprint.
    pub fn find(&self, principal: &str, name: &str) -> Option<KeyLocation> {
        let fingerprint = fingerprint(principal, name);
        self.steps.get(&fingerprint).map(|&step| KeyLocation { step, fingerprint })
    }

    pub fn has_capacity(&self) -> bool {
        self.name_count() < limits::KEY_SINGLES_MAX
    }

    pub fn insert(&mut self, place: KeyLocation) {
        self.steps.insert(place.fingerprint, place.step);
        self.by_use.insert(place);
    }

    pub fn remove(&mut self, place: KeyLocation) {
        self.steps.remove(&place.fingerprint);
        self.by_use.remove(&place);
    }

    pub fn name_count(&self) -> usize {
        self.steps.len()
    }

    /// Returns when the least recently used name expires.
    pub fn next_deadline(&self) -> Option<ClusterMs> {
        self.by_use.first().map(|place| place.expires_at())
    }

    /// Returns the next expired name.
    pub fn next_expired(&self, now: ClusterMs) -> Option<KeyLocation> {
        self.by_use.first().copied().filter(|place| place.expires_at() <= now)
    }
}

#[cfg(test)]
mod tests {
    use raftq_types::{
        applied::CommandResponse,
        command::{Command, CommandRequest, IdempotencyKey},
        feature_level::FeatureLevel,
        job::{OpSpec, Payload, Spec},
    };

    use super::*;
    use crate::testing::TestReplica;

    /// Submits a job with this key. The response contains the job's ID.
    fn apply(replica: &mut TestReplica, name: &str, number: u64) -> CommandResponse {
        let key = IdempotencyKey { name: name.into(), number, digest: 0 };
        let spec = Spec::of_ops(vec![OpSpec::new("x", Payload::Text("".into()))]);
        replica.apply("p", Some(key), Command::Submit { jobs: vec![Ok(spec.into())], atomic: false }).answers.remove(0)
    }

    fn tick_after(replica: &mut TestReplica, ms: u64) {
        replica.advance(ms);
        replica.apply("p", None, Command::Tick { hold_wall: false });
    }

    /// Returns the number of single-use names and the total number of names.
    fn names(replica: &TestReplica) -> (usize, usize) {
        (replica.state.single_keys.name_count(), replica.state.idempotency_name_count())
    }

    #[test]
    fn fingerprints_match_stored_values() {
        assert_eq!(fingerprint("anonymous", "0f8fad5b-d9cb-469f-a165-70867728950e"), 2_349_801_465);
    }

    #[test]
    fn retry_returns_first_response_and_retains_name() {
        let mut replica = TestReplica::default();
        let first = apply(&mut replica, "a", 0);

        for _ in 0..3 {
            tick_after(&mut replica, limits::KEY_UNUSED_MS - 1);
            assert_eq!(apply(&mut replica, "a", 0), first);
            assert_eq!(names(&replica), (1, 1));
        }

        tick_after(&mut replica, limits::KEY_UNUSED_MS + USE_STEP_MS);
        assert_eq!(names(&replica), (0, 0));
        assert_ne!(apply(&mut replica, "a", 0), first);
    }

    #[test]
    fn second_number_promotes_name_and_retains_first_response() {
        let mut replica = TestReplica::default();
        let first = apply(&mut replica, "a", 0);
        tick_after(&mut replica, limits::KEY_UNUSED_MS - 1);
        assert_ne!(apply(&mut replica, "a", 1), first);
        tick_after(&mut replica, limits::KEY_UNUSED_MS - 1);
        assert_eq!(apply(&mut replica, "a", 0), first);
        assert_eq!(names(&replica), (0, 1));
    }

    #[test]
    fn colliding_fingerprints_keep_separate_responses() {
        let mut names_by_fingerprint = BTreeMap::new();
        let mut twins = (0..).map(|number: u32| number.to_string());
        let (one, other) = twins
            .find_map(|name| {
                names_by_fingerprint.insert(fingerprint("p", &name), name.clone()).map(|twin| (twin, name))
            })
            .expect("there are fewer fingerprints than names");

        let mut replica = TestReplica::default();
        let responses = [&one, &other].map(|name| apply(&mut replica, name, 0));
        assert_ne!(responses[0], responses[1]);

        apply(&mut replica, &other, 1);
        assert_eq!(names(&replica), (1, 2));
        assert_eq!([&one, &other].map(|name| apply(&mut replica, name, 0)), responses);
    }

    #[test]
    fn name_from_older_feature_level_is_found() {
        let mut replica = TestReplica::default();
        replica.state.set_level(FeatureLevel(8));
        let first = apply(&mut replica, "a", 0);
        replica.state.set_level(FeatureLevel(9));
        assert_eq!(apply(&mut replica, "a", 0), first);
        assert_eq!(names(&replica), (0, 1));
    }

    #[test]
    fn tick_drops_one_chunk_and_schedules_the_next() {
        let mut replica = TestReplica::default();
        let request_for = |number: usize| {
            let key = Some(IdempotencyKey { name: number.to_string().into(), number: 0, digest: 0 });
            CommandRequest { principal: "p".into(), key, command: Command::Drain { drained: false, reason: None } }
        };
        replica.apply_all((0..=limits::KEY_SINGLES_CHUNK).map(request_for).collect());

        tick_after(&mut replica, limits::KEY_UNUSED_MS);
        assert_eq!(names(&replica), (1, 1));
        assert_eq!(replica.state.next_deadline().cluster, Some(replica.clocks.cluster));

        tick_after(&mut replica, 0);
        assert_eq!(names(&replica), (0, 0));
        assert_eq!(replica.state.next_deadline().cluster, None);
    }
}
