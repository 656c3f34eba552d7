//! The reduced GET /v1/cluster response for a token without the `read` role. It has the leader and the member
//! addresses, which every client needs regardless of its permissions.

use serde_json::{Value, json};

/// The member fields that are hidden from these tokens.
const RESTRICTED_MEMBER_FIELDS: [&str; 6] =
    ["reachable", "applied", "lag", "disk_free_mb", "disk_low_mb", "clock_ahead_ms"];

/// Blanks the restricted fields instead of removing them, because clients may rely on their presence.
pub fn redact_status(mut status: Value) -> Value {
    for field in ["problem", "insecure", "tls", "open", "mark", "rows", "space", "clock_problem", "change"] {
        status[field] = Value::Null;
    }
    status["remarks"] = json!([]);
    // Use an invalid index, so that two blanked hashes are not mistaken for equal states.
    status["hash"] = json!({ "index": -1, "value": "" });
    status["pool"] = json!({ "active": false, "size": 0, "queues": [], "timeout_ms": 0, "running": 0 });
    for member in status["members"].as_array_mut().into_iter().flatten() {
        RESTRICTED_MEMBER_FIELDS.into_iter().for_each(|field| member[field] = Value::Null);
        member["peer"] = "".into();
    }
    status
}
