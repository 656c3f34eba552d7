//! Derives facts from the sentences of released nodes, whose responses lack the typed fields.

use raftq_api::{ErrorBody, Suspension};

/// The wait reason of a job that no worker is large enough for.
pub const UNSERVED: &str = "buried until a worker has what it needs";

/// Returns the value of `suspended` for a buried job with this first entry in `held_by`.
pub fn suspension(reason: &str) -> Suspension {
    match reason {
        UNSERVED => Suspension::Unschedulable,
        _ if reason.starts_with("put aside") => Suspension::OnHold,
        _ => Suspension::Failed,
    }
}

/// Returns the group that an entry in `held_by` refers to.
pub fn awaited_group(reason: &str) -> Option<&str> {
    reason.split_once(" of group ").map(|(_, group)| group)
}

/// Returns whether an entry in `held_by` means that no worker serves the job.
pub fn is_no_worker(reason: &str) -> bool {
    reason.contains("no worker is known")
}

/// Returns whether an attempt's error text only repeats the signal.
pub fn is_signal_report(text: &str) -> bool {
    text.contains("ended by signal ")
}

/// Returns whether a released node rejected a field or a query parameter because it does not know the name.
pub fn is_unknown_field(error: &ErrorBody, name: &str) -> bool {
    let says_unknown = ["there is no such field", "unknown parameter"].iter().any(|text| error.message.contains(text));
    says_unknown && error.details.get("field").is_some_and(|field| field == name)
}
