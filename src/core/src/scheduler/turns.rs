//! Decides which of a tenant's jobs lose their turn when the tenant is served.
//!
//! A grant moves the tenant behind all existing jobs and the next submitted job. A tenant that arrives next is
//! therefore served immediately, but a stream of new tenants cannot starve this tenant. The grant counts only for the
//! jobs that the same claim could have taken. Jobs of another priority or kind, and jobs that wait for a GPU or a
//! shared limit group, keep their turn.

use raftq_types::{
    command::Claim,
    job::{Job, Needs},
    resources::GPU,
};

use crate::{
    rows::{JobProfile, PriorityTurn, ProfileTurn, Turn},
    scheduler::placement::Capacity,
    state::{State, turns::tenant_of},
};

/// A tenant with more distinct profiles at one priority has one turn for all of them, which bounds the cost of a grant.
const PROFILES_MAX: usize = 128;

impl State {
    /// Returns the turns of a job's tenant after the job is granted to a claim with this capacity.
    pub(crate) fn turns_after(&self, job: &Job, claim: &Claim, capacity: &Capacity, turn: Turn) -> PriorityTurn {
        let (tenant, priority) = (tenant_of(&job.shape), job.priority());
        let granted = self.turns.profile(&job.current_op().kind, &job.shape);
        let mut profiles: Vec<&JobProfile> =
            self.ready.profiles(&tenant, priority).take(PROFILES_MAX + 1).map(|profile| &**profile).collect();
        if profiles.len() > PROFILES_MAX || profiles == [&granted] {
            profiles.clear();
        }
        let exception = |profile: &JobProfile| {
            let before = self.turns.of_profile(&tenant, priority, profile);
            let is_used = *profile == granted || self.could_take(profile, claim, capacity);
            let is_plentiful = before.is_plentiful && self.is_plentiful(profile, claim);
            let after = ProfileTurn { turn: if is_used { turn } else { before.turn }, is_plentiful };
            (!is_used || !is_plentiful).then(|| (profile.clone(), after))
        };
        PriorityTurn { priority, turn, exceptions: profiles.into_iter().filter_map(exception).collect() }
    }

    fn could_take(&self, profile: &JobProfile, claim: &Claim, capacity: &Capacity) -> bool {
        let cores_milli = u32::try_from(profile.cores * 1000).unwrap_or(u32::MAX);
        claim.kinds.as_ref().is_none_or(|kinds| kinds.contains(&profile.kind))
            && (!claim.gpu_jobs_only || profile.resources.contains_key(GPU))
            && capacity.free.fits(&Needs { cores_milli, ram_mb: profile.ram_gb * 1024, ..Needs::default() })
            && capacity.named.fits(&profile.resources)
            && profile.shared_limits.iter().all(|limit| self.unreserved_slots(limit) != Some(0))
    }

    /// Returns whether the jobs need no named resource, and no shared group that this claim alone could fill.
    fn is_plentiful(&self, profile: &JobProfile, claim: &Claim) -> bool {
        let has_free_slots = |limit| self.unreserved_slots(limit).is_none_or(|slots| slots > claim.max);
        profile.resources.is_empty() && profile.shared_limits.iter().all(|limit| has_free_slots(limit))
    }
}
