//! Words rejections for people.
//!
//! The `Display` texts of [`Refusal`] and [`Denial`] are written into replicated rows, so they cannot be improved in
//! place. A message states the problem and then the remedy, in one lowercase sentence without a period.

use raftq_types::{
    access::denial::{ALL_QUEUES, Denial},
    ids::JobId,
    job::Status,
    refusal::Refusal,
};

use super::stored_texts::reword;

/// Returns the message of the API error for a rejection.
pub fn describe(refusal: &Refusal) -> String {
    match refusal {
        // Released clients strip the prefix "FIELD: ".
        Refusal::Invalid { field, message } => format!("{field}: {}", reword(message)),
        Refusal::Conflict { message } | Refusal::TooLarge { message } | Refusal::Busy { message } => reword(message),
        Refusal::Aborted => "another job in this atomic batch was rejected, so no job was submitted".to_owned(),
        Refusal::StaleLease { status, owner } => {
            let lessee = owner.as_ref().map(|owner| format!(" and leased to {owner}")).unwrap_or_default();
            format!("the lease is no longer valid: the job {}{lessee}", predicate(*status))
        }
        Refusal::NotClaimed { status } => format!("the job has no lease: it {}; claim it first", predicate(*status)),
        Refusal::Claimed { owner } => {
            format!("the job is running on {owner}; wait for it to finish, or stop it with `raftq cancel --kill`")
        }
        Refusal::NotClaimable { status: Status::Buried, .. } => {
            format!("cannot claim the job: it {}; retry or unhold it first", predicate(Status::Buried))
        }
        Refusal::NotClaimable { why, .. } => format!("cannot claim the job: {}", reword(why)),
        // Released clients replace "with kill, or after_op" by their flags.
        Refusal::NotCancelable { status } => {
            format!("the job {}; cancel it with kill, or after_op to let the current op finish", predicate(*status))
        }
        Refusal::Finished { status } => format!("the job has already finished: it {}", predicate(*status)),
        Refusal::NotFinal { status } => format!("the job has not finished: it {}", predicate(*status)),
        Refusal::KeyExpired { oldest } => format!(
            "this idempotency number is too old (the oldest retained number is {oldest}); use increasing numbers"
        ),
        Refusal::QueueFull { limit } => {
            format!("the limit of {limit} live jobs is reached; retry after some jobs have finished")
        }
        Refusal::InUse { by: JobId(0) } => "a job that this token cannot access still depends on it".to_owned(),
        Refusal::InUse { by } => {
            format!("job {by} still depends on it; delete that job first, or delete both together")
        }
        Refusal::NoQueue { name } => format!("there are no statistics for queue {name}"),
        Refusal::Changed { id } => format!("job {id} was changed concurrently; check the job and retry"),
        Refusal::EnvironmentGone => "too many environments were submitted concurrently; retry the request".to_owned(),
        Refusal::Denied(denial) => describe_denial(denial),
        // The remaining stored texts read well. Released clients match "wait for undrain" in the text of `Drained`.
        _ => refusal.to_string(),
    }
}

fn describe_denial(denial: &Denial) -> String {
    match denial {
        Denial::Unknown => "there is no such token; ask an administrator for a new token".to_owned(),
        Denial::Expired { .. } => {
            "the token has expired; an administrator can renew it with `raftq token renew`".to_owned()
        }
        Denial::Revoked { .. } => "the token was revoked; ask an administrator for a new token".to_owned(),
        Denial::Role { needs, has } => {
            format!("this request requires a token with the role {}; your token has: {has}", needs.name())
        }
        Denial::Queue { queue, reach } if **queue == *ALL_QUEUES => {
            format!("this request affects all queues, but this token can access only: {reach}")
        }
        Denial::Queue { queue, reach } => {
            format!("this token cannot access the queue {queue}; allowed queues: {reach}")
        }
        Denial::OtherSubmitter { id } => {
            format!("job {id} belongs to another user; acting on other users' jobs requires the role operate")
        }
        Denial::OtherHolder => denial.to_string(),
        Denial::Anonymous => "this cluster requires a token; store your token with `raftq login`, or specify its file \
                              with --token-file or RAFTQ_TOKEN_FILE"
            .to_owned(),
    }
}

/// Completes "the job ..." in the vocabulary for people. The error's details contain the status as the API names it.
fn predicate(status: Status) -> &'static str {
    match status {
        Status::Queued | Status::Blocked | Status::Delayed => "is waiting",
        Status::Reserved => "is reserved",
        Status::Running => "is running",
        Status::Canceling => "is being canceled",
        Status::Buried => "has failed or is on hold",
        Status::Success => "succeeded",
        Status::Error => "failed",
        Status::Canceled => "was canceled",
    }
}

#[cfg(test)]
mod tests {
    use raftq_types::access::{Role, Roles};

    use super::*;

    const SECURITY_PAGE: &str = include_str!("../../../../docs/operations/security.md");

    #[test]
    fn describe_invalid_field_rewords_message_and_keeps_field_prefix() {
        let refusal = Refusal::invalid("ops[1]", "this op has ended already");
        assert_eq!(describe(&refusal), "ops[1]: cannot edit an op that has already finished");
    }

    #[test]
    fn describe_keeps_texts_that_released_clients_match() {
        let resource_groups = "there are 9 resource groups already; use one of those, or forget one";
        let schedule = "there is a schedule nightly already; replace it, or take another name";
        assert!(describe(&Refusal::Busy { message: resource_groups.into() }).starts_with("there are 9 "));
        for (refusal, fragment) in [
            (Refusal::Conflict { message: schedule.into() }, "already; replace it,"),
            (Refusal::NotCancelable { status: Status::Running }, "with kill, or after_op"),
            (Refusal::Drained { by: "ops".into(), reason: None, since_ms: 0 }, "wait for undrain"),
        ] {
            assert!(describe(&refusal).contains(fragment), "{fragment}");
        }
    }

    /// Users search the documentation for the message that they received.
    #[test]
    fn documentation_quotes_denial_messages() {
        let role = Denial::Role { needs: Role::Operate, has: Roles::from_roles([Role::Submit]) };
        let queue = Denial::Queue { queue: "prod".into(), reach: "build".into() };
        for message in [describe_denial(&role), describe_denial(&queue)] {
            let quoted = message.split("; allowed queues: ").next().unwrap_or_default();
            assert!(SECURITY_PAGE.contains(&format!("`{quoted}")), "{quoted}");
        }
    }
}
