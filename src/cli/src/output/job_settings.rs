//! Formats the fields of a job or a spec that have no dedicated entry in a terminal view.

use serde_json::{Value, json};

use super::{details::Details, humanize};

/// Adds the fields of a job or spec that differ from their defaults, except for the omitted ones.
pub fn add_settings(details: &mut Details, job: &Value, is_omitted: impl Fn(&str) -> bool) {
    add_fields(details, job, |name, value| {
        let is_implied = match name {
            "priority" => *value == 0,
            "unique" => job["key"].is_string(),
            "effective_needs" => humanize::capacity(value) == humanize::capacity(&job["needs"]),
            _ => is_default(name, value),
        };
        !is_implied && !is_omitted(name)
    });
}

pub fn add_fields(details: &mut Details, job: &Value, is_shown: impl Fn(&str, &Value) -> bool) {
    let mut fields: Vec<(&String, &Value)> = job.as_object().into_iter().flatten().collect();
    fields.sort_by_key(|(name, _)| *name != "queue");
    for (name, value) in fields {
        let is_set = !value.is_null() && value.as_array().is_none_or(|items| !items.is_empty());
        if is_set && is_shown(name, value) {
            details.add(&label(name), format_setting(name, value));
        }
    }
}

fn label(name: &str) -> String {
    match name {
        "expire_ms" => "Start within".to_owned(),
        "later_expire_ms" => "Later ops within".to_owned(),
        _ => humanize::label(name),
    }
}

fn format_setting(name: &str, value: &Value) -> String {
    match name {
        "needs" | "effective_needs" => humanize::capacity(value).join(", "),
        "resources" => humanize::named_resources(value).join(", "),
        "backoff" => ["base_ms", "cap_ms"].map(|bound| humanize::value(bound, &value[bound])).join(" to "),
        "on_failure" if value == "bury" => "wait for a retry".to_owned(),
        "later_expire_ms" => {
            let deadlines = value.as_array().into_iter().flatten();
            deadlines.map(|deadline| humanize::value(name, deadline)).collect::<Vec<_>>().join(", ")
        }
        "grace_s" => value.as_f64().map_or_default(format_seconds),
        _ => humanize::value(name, value),
    }
}

pub fn format_seconds(seconds: f64) -> String {
    humanize::duration((seconds * 1000.0).round() as u64)
}

/// Returns whether a field has its default value and can be omitted.
pub fn is_default(name: &str, value: &Value) -> bool {
    let usual = match name {
        "lease_ms" => json!(60_000),
        "lost_limit" => json!(3),
        "rerun_on_loss" => json!(true),
        "backoff" => json!({ "base_ms": 30_000, "cap_ms": 1_800_000 }),
        "effective_needs" => json!({ "cores": 0, "disk_mb": 0, "ram_mb": 0, "time_s": 0 }),
        "resources" => json!({}),
        "priority" | "attempts" | "expire_ms" => return false,
        // These fields are derived from the ops or are intended for programs.
        "kind" | "on_failure" | "changed_at" | "version" | "log_serial" => return true,
        _ => return matches!(value, Value::Bool(false)) || *value == 0,
    };
    *value == usual
}
