//! Compares a recorded response with the response of this version.

use serde_json::Value;

/// Fields that are relative to the time of the request.
const TIMES: [&str; 6] = ["eta_ms", "heard_at", "expires_in_ms", "last_seen_at", "ready_at", "until"];
/// Fields whose content has deliberately changed since a release, as CHANGELOG.md describes.
const CHANGED: [&str; 1] = ["held_by"];

/// Compares two responses, ignoring new fields.
pub fn compare_responses(place: &str, then: &Value, now: &Value, found: &mut Vec<String>) {
    match (then, now) {
        (Value::Object(then), Value::Object(now)) => {
            let is_compared = |field: &str| !TIMES.contains(&field) && !CHANGED.contains(&field);
            for (field, then) in then.iter().filter(|(field, _)| is_compared(field)) {
                compare_responses(&format!("{place}.{field}"), then, now.get(field).unwrap_or(&Value::Null), found);
            }
        }
        (Value::Array(then), Value::Array(now)) if then.len() == now.len() => {
            for (number, (then, now)) in then.iter().zip(now).enumerate() {
                compare_responses(&format!("{place}.{number}"), then, now, found);
            }
        }
        _ if then == now => {}
        // Releases reported a run time only for commands.
        (Value::Null, Value::Number(_)) if place.ends_with(".run_ms") => {}
        // Releases reported a job's worker only during a lease.
        (Value::Null, Value::String(_)) if place.ends_with(".worker") && !place.contains(".ops.") => {}
        _ => found.push(format!("{place}: was {then}, is {now}")),
    }
}
