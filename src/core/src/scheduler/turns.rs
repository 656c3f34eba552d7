//! Decides which of a tenant's jobs lose their turn when the tenant is served.
//!
//! A grant moves the tenant behind all existing jobs and the next submitted job. A tenant that arrives next is
//! therefore served immediately, but a stream of new tenants cannot starve this tenant. The grant counts only for the
//! jobs that the same claim could have taken. Jobs of another priority or kind, and jobs that wait for a GPU or a
//! shared limit group, keep their turn.

use raftq_types::{
    command::Claim,
    job::{FUNCTION_KIND_PREFIX, Job, Needs},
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
        let tenant = tenant_of(&job.shape);
        let priority = job.priority();
        let granted_profile = self.turns.profile(&job.current_op().kind, &job.shape);

        let profiles: Vec<&JobProfile> =
            self.ready.profiles(&tenant, priority).take(PROFILES_MAX + 1).map(|profile| &**profile).collect();
        if profiles.len() > PROFILES_MAX || profiles == [&granted_profile] {
            return PriorityTurn { priority, turn, exceptions: Vec::new() };
        }

        // A profile follows the tenant's new turn by default, so only those that differ from that are stored.
        let mut exceptions = Vec::new();
        for profile in profiles {
            let previous = self.turns.of_profile(&tenant, priority, profile);
            let loses_turn = *profile == granted_profile || self.could_take(profile, claim, capacity);
            let is_plentiful = previous.is_plentiful && self.is_plentiful(profile, claim);
            if !loses_turn || !is_plentiful {
                let turn = if loses_turn { turn } else { previous.turn };
                exceptions.push((profile.clone(), ProfileTurn { turn, is_plentiful }));
            }
        }
        PriorityTurn { priority, turn, exceptions }
    }

    fn could_take(&self, profile: &JobProfile, claim: &Claim, capacity: &Capacity) -> bool {
        let cores_milli = u32::try_from(profile.cores * 1000).unwrap_or(u32::MAX);
        let is_routed = self.claims_any_function(claim) && profile.kind.starts_with(FUNCTION_KIND_PREFIX);
        (is_routed || claim.kinds.as_ref().is_none_or(|kinds| kinds.contains(&profile.kind)))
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
