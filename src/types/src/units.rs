//! The units of time and size that users can write. Flags, filters, time expressions and rates share these tables.

/// The names of each unit of time, and its length in milliseconds. Months and years have no fixed length.
const TIME_UNITS: [(&[&str], u64); 6] = [
    (&["ms", "msec", "msecs", "millisecond", "milliseconds"], 1),
    (&["s", "sec", "secs", "second", "seconds"], 1_000),
    (&["m", "min", "mins", "minute", "minutes"], 60_000),
    (&["h", "hr", "hrs", "hour", "hours"], 3_600_000),
    (&["d", "day", "days"], 86_400_000),
    (&["w", "week", "weeks"], 604_800_000),
];

/// The names of each unit of size, and its size in bytes. As in Slurm, every unit is a power of 1024.
const SIZE_UNITS: [(&[&str], u64); 4] = [
    (&["k", "kb", "ki", "kib"], 1 << 10),
    (&["m", "mb", "mi", "mib"], 1 << 20),
    (&["g", "gb", "gi", "gib"], 1 << 30),
    (&["t", "tb", "ti", "tib"], 1 << 40),
];

/// Returns the length of a unit of time in milliseconds. Case is ignored, except that `M` is not a unit: systemd reads
/// it as a month, and a retention of `6M` must not become six minutes.
pub fn time_unit_ms(name: &str) -> Option<u64> {
    find_unit(&TIME_UNITS, name).filter(|_| name != "M")
}

/// Returns the size of a unit in bytes. Case is ignored.
pub fn size_unit_bytes(name: &str) -> Option<u64> {
    find_unit(&SIZE_UNITS, name)
}

/// Parses a whole number, in which commas can separate the thousands.
pub fn parse_count(text: &str) -> Result<u64, String> {
    let groups: Vec<&str> = text.trim().split(',').collect();
    let is_grouped = !groups[0].is_empty() && groups[1..].iter().all(|group| group.len() == 3);
    let count = groups.concat().parse().ok().filter(|_| is_grouped);
    count.ok_or_else(|| format!("invalid number '{text}': expected a whole number such as 5000 or 2,000,000"))
}

fn find_unit(units: &[(&[&str], u64)], name: &str) -> Option<u64> {
    let unit = units.iter().find(|(names, _)| names.iter().any(|known| known.eq_ignore_ascii_case(name)));
    unit.map(|(_, factor)| *factor)
}
