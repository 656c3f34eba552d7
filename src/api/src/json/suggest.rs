//! Suggests corrections for misspelled names.

/// Maps names from other queues, shells and everyday use to raftq's equivalents. An equivalent is suggested only if it
/// is among the known fields.
const SYNONYMS: [(&[&str], &[&str]); 18] = [
    (&["command", "cmd", "exec", "run", "program", "script"], &["argv", "shell"]),
    (&["arguments", "params", "parameters", "payload", "data", "input"], &["args", "body"]),
    (&["dir", "directory", "workdir", "working_directory", "chdir"], &["cwd"]),
    (&["environ", "envs", "variables", "environment"], &["env"]),
    (&["dependencies", "depends_on", "after", "requires"], &["depends"]),
    (&["tags", "labels", "tag"], &["groups"]),
    (&["max_retries", "attempts", "max_attempts", "retry"], &["retries"]),
    (&["type"], &["kind"]),
    (&["key", "unique_key", "idempotency_key"], &["unique"]),
    (&["title"], &["name"]),
    (&["at", "eta", "start_at", "scheduled_at", "scheduled_for", "not_before"], &["run_at_ms"]),
    (&["delay_until"], &["run_at_ms"]),
    (&["time_limit", "max_time", "ttr"], &["timeout_s", "lease_ms"]),
    (&["memory_limit", "ram_limit", "max_memory", "mem_limit"], &["max_ram_mb"]),
    (&["cpu", "cpus", "threads"], &["cores", "needs"]),
    (&["memory", "mem"], &["ram_mb", "needs"]),
    (&["cores", "ram", "ram_mb", "disk", "disk_mb", "resources"], &["needs"]),
    (&["gpu", "gpus", "gres"], &["resources"]),
];

/// No field has a longer name. The limit matters because a comparison costs the product of both lengths.
const NAME_BYTES_MAX: usize = 64;

/// Returns, in backquotes, the known name that `name` is a misspelling or synonym of. Returns two names if either fits.
pub fn near(name: &str, known: &[&str]) -> Option<String> {
    if name.len() > NAME_BYTES_MAX {
        return None;
    }

    let name = to_snake_case(name);

    // The same name with another suffix is a closer match than a synonym: `ram` means `ram_mb` if that is known, and
    // `needs` only otherwise.
    if let Some(field) = known.iter().find(|field| differs_only_in_suffix(&name, field)) {
        return Some(format!("`{field}`"));
    }

    match known_synonyms(&name, known).as_slice() {
        [] => closest(&name, known).map(|field| format!("`{field}`")),
        [field] => Some(format!("`{field}`")),
        [first, second, ..] => Some(format!("`{first}` or `{second}`")),
    }
}

/// Returns whether `name` is `field` with another unit, with no unit, or without `_at`.
fn differs_only_in_suffix(name: &str, field: &str) -> bool {
    strip_unit(field) == strip_unit(name) || field.strip_suffix("_at") == Some(name)
}

/// Returns the known fields that [`SYNONYMS`] lists for `name`.
fn known_synonyms(name: &str, known: &[&str]) -> Vec<&'static str> {
    let entry = SYNONYMS.iter().find(|(names, _)| names.contains(&name) || names.contains(&strip_unit(name)));
    let fields: &[&'static str] = entry.map_or(&[][..], |(_, fields)| fields);
    fields.iter().copied().filter(|field| known.contains(field)).collect()
}

/// Changes `runAt` and `run-at` into `run_at`.
fn to_snake_case(name: &str) -> String {
    let mut snake_case = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() && !snake_case.is_empty() && !snake_case.ends_with('_') {
            snake_case.push('_');
        }
        snake_case.extend(letter.to_lowercase().map(|letter| if letter == '-' { '_' } else { letter }));
    }
    snake_case
}

/// The name without its unit.
fn strip_unit(name: &str) -> &str {
    let units = ["_milliseconds", "_seconds", "_sec", "_ms", "_s", "_mb", "_gb", "_bytes"];
    units.iter().find_map(|unit| name.strip_suffix(unit)).unwrap_or(name)
}

/// The most similar known name. At most a third of the letters may differ, and two swapped letters count as one.
pub fn closest<'k>(name: &str, known: &[&'k str]) -> Option<&'k str> {
    let max_distance = (name.chars().count() / 3).max(1);
    let distances = known.iter().map(|candidate| (strsim::osa_distance(name, candidate), *candidate));
    let similar = distances.filter(|(distance, _)| *distance <= max_distance);
    similar.min_by_key(|(distance, _)| *distance).map(|(_, candidate)| candidate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggest_finds_closest_name() {
        let job_fields = [
            "queue",
            "name",
            "groups",
            "needs",
            "lease_ms",
            "retries",
            "run_at_ms",
            "delay_ms",
            "depends",
            "args",
            "body",
            "argv",
            "shell",
            "cwd",
            "env",
            "timeout_s",
            "max_ram_mb",
        ];
        let needs_fields = ["cores", "ram_mb", "disk_mb", "time_s"];

        for (name, known, suggestion) in [
            ("run_at", &job_fields[..], Some("`run_at_ms`")),
            ("runAt", &job_fields, Some("`run_at_ms`")),
            ("delay_seconds", &job_fields, Some("`delay_ms`")),
            ("command", &job_fields, Some("`argv` or `shell`")),
            ("cmd", &job_fields, Some("`argv` or `shell`")),
            ("timeout", &job_fields, Some("`timeout_s`")),
            ("depends_on", &job_fields, Some("`depends`")),
            ("retires", &job_fields, Some("`retries`")),
            ("Queue", &job_fields, Some("`queue`")),
            ("ram", &needs_fields, Some("`ram_mb`")),
            ("ram", &job_fields, Some("`needs`")),
            ("memory", &needs_fields, Some("`ram_mb`")),
            ("cpus", &needs_fields, Some("`cores`")),
            ("colour", &job_fields, None),
            ("gpus", &needs_fields, None),
            ("started", &["state", "started_at"], Some("`started_at`")),
            ("", &job_fields, None),
        ] {
            assert_eq!(near(name, known).as_deref(), suggestion, "{name}");
        }
    }
}
