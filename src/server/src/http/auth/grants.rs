//! Stores the sender's rights with the jobs and schedules that a command defines.

use std::sync::{Arc, LazyLock};

use raftq_types::{
    access::grant::Grant,
    command::Command,
    feature_level::Rules,
    job::{Origin, Spec},
};

use super::{
    Principal, run_as,
    specs::{self, SpecUse},
};

static UNRESTRICTED: LazyLock<Arc<Grant>> = LazyLock::new(|| Arc::new(Grant::unrestricted()));

impl Principal {
    pub(super) fn store_rights(&self, command: &mut Command, rules: &Rules) {
        let mut grant = None;
        specs::for_each(command, &mut |spec, spec_use| {
            // A rerun has the rights of its original.
            if rules.jobs_store_grants && matches!(spec.origin, Some(Origin::Rerun(_))) {
                return;
            }

            if let Some(user) = self.run_as() {
                run_as::force_user(spec, user);
            }
            if !rules.jobs_store_grants {
                self.store_token(spec);
            } else if spec_use == SpecUse::Definition {
                Arc::make_mut(spec).grant = Some(Arc::clone(grant.get_or_insert_with(|| self.grant())));
            }
        });
    }

    fn grant(&self) -> Arc<Grant> {
        let Some(verified) = self.verified_token() else { return Arc::clone(&UNRESTRICTED) };
        let own = || Grant::of_token(&verified.id, &verified.token);
        let Some(job) = &verified.job else { return Arc::new(own()) };

        // The credential can have been admitted just before the level rose.
        let before_upgrade = || Grant { token: job.identity.submitting_token().cloned(), ..own() };
        Arc::new(job.identity.grant_for_children().unwrap_or_else(before_upgrade))
    }

    /// The members that keep a cluster below feature level 17 cannot decode a grant.
    fn store_token(&self, spec: &mut Arc<Spec>) {
        if let Some(verified) = self.verified_token() {
            let token = verified.job.as_ref().map_or(Some(&verified.id), |job| job.identity.submitting_token());
            Arc::make_mut(spec).token = token.cloned();
        }
    }
}
