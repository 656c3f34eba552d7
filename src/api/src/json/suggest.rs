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
    let entry = SYNONYMS.iter().find(|(names, _)| names.contains(&name.as_str()) || names.contains(&strip_unit(&name)));
    let synonyms: &[&str] = entry.map_or(&[][..], |(_, ours)| ours);
    let synonyms: Vec<&str> = synonyms.iter().copied().filter(|ours| known.contains(ours)).collect();

    let differs_in_suffix =
        |ours: &&&str| strip_unit(ours) == strip_unit(&name) || ours.strip_suffix("_at") == Some(&name);
    let found = match (synonyms.as_slice(), known.iter().find(differs_in_suffix)) {
        (_, Some(ours)) => vec![*ours],
        ([], None) => vec![closest(&name, known)?],
        (synonyms, None) => synonyms.iter().copied().take(2).collect(),
    };

    Some(found.iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(" or "))
}

/// Changes `runAt` and `run-at` into `run_at`.
fn to_snake_case(name: &str) -> String {
    let mut written = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() && !written.is_empty() && !written.ends_with('_') {
            written.push('_');
        }
        written.extend(letter.to_lowercase().map(|letter| if letter == '-' { '_' } else { letter }));
    }
    written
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
        let of_job = [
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
        let of_needs = ["cores", "ram_mb", "disk_mb", "time_s"];

        for (name, known, meant) in [
            ("run_at", &of_job[..], Some("`run_at_ms`")),
            ("runAt", &of_job, Some("`run_at_ms`")),
            ("delay_seconds", &of_job, Some("`delay_ms`")),
            ("command", &of_job, Some("`argv` or `shell`")),
            ("cmd", &of_job, Some("`argv` or `shell`")),
            ("timeout", &of_job, Some("`timeout_s`")),
            ("depends_on", &of_job, Some("`depends`")),
            ("retires", &of_job, Some("`retries`")),
            ("Queue", &of_job, Some("`queue`")),
            ("ram", &of_needs, Some("`ram_mb`")),
            ("ram", &of_job, Some("`needs`")),
            ("memory", &of_needs, Some("`ram_mb`")),
            ("cpus", &of_needs, Some("`cores`")),
            ("colour", &of_job, None),
            ("gpus", &of_needs, None),
            ("started", &["state", "started_at"], Some("`started_at`")),
            ("", &of_job, None),
        ] {
            assert_eq!(near(name, known).as_deref(), meant, "{name}");
        }
    }
}
