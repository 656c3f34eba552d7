//! Turns API field names and values into text for a terminal: `archive_after_ms 604800000` becomes `Archive after 7d`.
//!
//! The API's naming conventions determine the format, so a field that a newer node adds is also readable.

use std::time::Duration;

use serde_json::Value;

use super::{
    format::{pluralize, relative_time},
    format_cell,
};
use crate::parse::units;

/// The unit suffixes of field names. The formatted value includes the unit, so the label omits it.
const UNIT_SUFFIXES: [&str; 5] = ["_at", "_ms", "_s", "_mb", "_bytes"];
const ACRONYMS: [&str; 7] = ["id", "api", "pid", "ram", "cpu", "tls", "ca"];

/// Returns the label for a field name or a dotted path.
pub fn label(path: &str) -> String {
    let name = UNIT_SUFFIXES.iter().find_map(|suffix| path.strip_suffix(suffix)).filter(|_| !path.ends_with("_per_s"));
    words(name.unwrap_or(path))
}

/// Converts a name to capitalized words. Unlike [`label`], this keeps the unit, for values that are already formatted.
pub fn words(name: &str) -> String {
    let spell = |word: &str| if ACRONYMS.contains(&word) { word.to_uppercase() } else { word.to_owned() };
    let text = name.split(['_', '.', ' ']).map(spell).collect::<Vec<_>>().join(" ");
    let mut letters = text.chars();
    letters.next().map_or_default(|first| first.to_uppercase().chain(letters).collect())
}

/// Formats the value of the field `name`.
pub fn value(name: &str, json: &Value) -> String {
    match (json, json.as_u64()) {
        (Value::Bool(flag), _) => yes_no(*flag).to_owned(),
        (_, Some(ms)) if name.ends_with("_ms") => duration(ms),
        (_, Some(seconds)) if name.ends_with("_s") && !name.ends_with("_per_s") => {
            duration(seconds.saturating_mul(1000))
        }
        (_, Some(mb)) if name.ends_with("_mb") => megabytes(mb),
        (_, Some(bytes)) if name.ends_with("_bytes") => indicatif::HumanBytes(bytes).to_string(),
        (Value::Array(items), _) if !items.is_empty() => {
            items.iter().map(|item| value("", item)).collect::<Vec<_>>().join(", ")
        }
        _ => format_cell(name, json),
    }
}

pub fn yes_no(flag: bool) -> &'static str {
    if flag { "yes" } else { "no" }
}

/// Formats a duration, and omits a zero remainder: `7d`, `5m`, `1m05s`.
pub fn duration(ms: u64) -> String {
    let steps = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1000, "s")];
    match steps.into_iter().find(|(step, _)| ms >= *step) {
        Some((step, unit)) if ms.is_multiple_of(step) => format!("{}{unit}", ms / step),
        _ => units::format_duration(Duration::from_millis(ms)),
    }
}

pub fn megabytes(mb: u64) -> String {
    let is_small = mb == 0 || (mb < 10_240 && !mb.is_multiple_of(1024));
    if is_small { format!("{mb} MB") } else { format!("{} GB", mb.saturating_add(512) / 1024) }
}

/// Formats a timestamp together with its distance from `now`: `2026-12-24 18:00:00 (in 5 h)`.
pub fn timestamp(at: u64, now: u64) -> String {
    format!("{} ({})", units::format_time(at), relative_time(at, now))
}

/// Formats the named resources of a job or worker: `avx512, gpu 0.5, license 2`. A list holds one share per device.
pub fn named_resources(resources: &Value) -> Vec<String> {
    let describe = |(name, amount): (&String, &Value)| match amount {
        Value::Array(devices) => format!("{name} ({})", pluralize(devices.len() as u64, "device")),
        Value::Number(number) => format!("{name} {}", number.as_f64().unwrap_or_default()),
        _ => name.clone(),
    };
    resources.as_object().into_iter().flatten().map(describe).collect()
}

/// Formats the cores, memory, disk space and time that a job needs or a worker offers. Omits zeros.
pub fn capacity(resources: &Value) -> Vec<String> {
    let cores = resources["cores"].as_f64().filter(|cores| *cores > 0.0);
    let cores = cores.map(|cores| format!("{cores} {}", if resources["cores"] == 1 { "core" } else { "cores" }));
    let amount = |name: &str| resources[name].as_u64().filter(|amount| *amount > 0);
    let parts = [
        cores,
        amount("ram_mb").map(|mb| format!("{} RAM", megabytes(mb))),
        amount("disk_mb").map(|mb| format!("{} disk", megabytes(mb))),
        amount("time_s").map(|seconds| duration(seconds.saturating_mul(1000))),
    ];
    parts.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn format_field_with_unit_suffix_moves_unit_to_value() {
        for (name, json, expected) in [
            ("archive_after_ms", json!(604_800_000), "Archive after: 7d"),
            ("run_ms", json!(65_000), "Run: 1m05s"),
            ("peak_ram_mb", json!(2048), "Peak RAM: 2 GB"),
            ("needs.time_s", json!(90), "Needs time: 1m30s"),
            ("ended_per_s", json!(3), "Ended per s: 3"),
            ("delete_after_ms", json!(null), "Delete after: -"),
            ("removed", json!(true), "Removed: yes"),
            ("groups", json!(["a", "b"]), "Groups: a, b"),
        ] {
            assert_eq!(format!("{}: {}", label(name), value(name, &json)), expected);
        }
    }

    #[test]
    fn format_resources_with_devices_and_labels_lists_each() {
        let resources = json!({ "avx512": true, "gpu": [1, 0.5], "io": 4.0 });
        assert_eq!(named_resources(&resources), ["avx512", "gpu (2 devices)", "io 4"]);
        assert_eq!(capacity(&json!({ "cores": 1.5, "ram_mb": 512, "disk_mb": 0 })), ["1.5 cores", "512 MB RAM"]);
    }
}
