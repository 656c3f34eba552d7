//! A new member with `max_fails` does not run while its batch has that many failures.

use raftq_types::job::Status;

use super::{Fault, Observation, Property, Violation};

pub struct NewMembersAreHeld;

impl Property for NewMembersAreHeld {
    fn check(&mut self, entry: &Observation, violations: &mut Vec<Violation>) {
        // With tokens, a group's counts can include other users' failures, which the limit ignores.
        if entry.requires_tokens {
            return;
        }

        for exchange in entry.exchanges {
            for (spec, submitted) in exchange.submitted() {
                let Some(limit) = spec.policy.max_fails.filter(|_| !submitted.existed()) else { continue };
                if entry.history.jobs[&submitted.id].status != Status::Queued {
                    continue;
                }
                for group in &spec.groups {
                    let failures = entry.api.group(group, exchange.user).failures();
                    let is_member = entry.api.results(group, exchange.user).jobs.contains(&submitted.id);
                    if is_member && failures >= u64::from(limit) {
                        let details = format!("job {} is ready, and {group} has {failures} failures", submitted.id);
                        violations.push(Fault::FailureLimitIgnored.because(details));
                    }
                }
            }
        }
    }
}
