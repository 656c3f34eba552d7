//! Parses the value of `raftq runners --shape`.

use raftq_types::limits::DEVICES_MAX;
use raftq_worker::{
    SLOTS_MAX,
    autoscaler::WorkerShape,
    resources::{NamedSupply, ResourceConfig},
};

use crate::parse::units;

const KEYS: &str = "cores, ram, gpus, slots, time, resource, partition, gpu-model, option or setup";
const REPEATABLE_KEYS: [&str; 3] = ["resource", "partition", "option"];
const CORES_MAX: u64 = 100_000;
const RAM_PER_CORE_MB: u64 = 1024;
/// A shorter allocation would be over before its worker has started and stopped.
const TIME_MIN_S: u64 = 300;

/// Parses comma-separated `KEY=VALUE` pairs, such as `cores=64,ram=256G,setup="a, b"`.
pub fn parse_shape(text: &str) -> Result<WorkerShape, String> {
    let mut shape = WorkerShape::default();
    let mut supplies: Vec<NamedSupply> = Vec::new();
    let mut seen_keys = Vec::new();
    let mut rest = text;
    while !rest.is_empty() {
        let (key, value, remainder) = next_pair(rest)?;
        rest = remainder;
        if seen_keys.contains(&key) && !REPEATABLE_KEYS.contains(&key) {
            return Err(format!("expected {key} only once"));
        }
        seen_keys.push(key);

        match key {
            "cores" => shape.cores = parse_count(key, value, 1, CORES_MAX)?,
            "ram" => shape.ram_mb = units::parse_megabytes(value)?.max(1),
            "gpus" => shape.gpus = parse_count(key, value, 0, DEVICES_MAX as u64)?,
            "slots" => shape.slots = parse_count(key, value, 1, SLOTS_MAX.into())?,
            "time" => shape.time_s = Some(units::parse_duration(value)?.as_secs()),
            "resource" => supplies.push(value.parse()?),
            "partition" => shape.partitions.extend(value.split(',').map(str::to_owned)),
            "gpu-model" => shape.gpu_model = Some(value.to_owned()),
            "option" => shape.options.extend(option_words(value)),
            "setup" => shape.setup = Some(value.to_owned()),
            _ => return Err(format!("unknown key '{key}': expected {KEYS}")),
        }
    }
    check_shape(&shape)?;

    // These defaults depend on other keys, which can come in any order.
    if !seen_keys.contains(&"ram") {
        shape.ram_mb = shape.cores * RAM_PER_CORE_MB;
    }
    if !seen_keys.contains(&"slots") {
        shape.slots = shape.cores.max(shape.gpus).min(SLOTS_MAX.into());
    }
    shape.resources = ResourceConfig::new(None, &supplies)?.without_gpus().clone();
    Ok(shape)
}

fn check_shape(shape: &WorkerShape) -> Result<(), String> {
    if shape.cores == 0 {
        return Err("expected the number of cores, as in cores=64,ram=256G".to_owned());
    }
    if shape.time_s.is_some_and(|time_s| time_s < TIME_MIN_S) {
        return Err(format!("expected a time of at least {}m", TIME_MIN_S / 60));
    }
    if shape.gpu_model.is_some() && shape.gpus == 0 {
        return Err("expected gpus=N together with gpu-model".to_owned());
    }
    Ok(())
}

/// Returns the first key, its value and the remaining text. A value in double quotes can contain commas.
fn next_pair(text: &str) -> Result<(&str, &str, &str), String> {
    let Some((key, rest)) = text.split_once('=').filter(|(key, _)| !key.contains(',')) else {
        let found = text.split(',').next().unwrap_or_default();
        return Err(format!("expected KEY=VALUE instead of '{found}'; put a value with commas in double quotes"));
    };

    let key = key.trim();
    let (value, rest) = match rest.strip_prefix('"') {
        Some(quoted) => quoted
            .split_once("\",")
            .or_else(|| Some((quoted.strip_suffix('"')?, "")))
            .ok_or_else(|| format!("expected a closing quote at the end of the value of {key}"))?,
        None => rest.split_once(',').unwrap_or((rest, "")),
    };

    if value.trim().is_empty() {
        return Err(format!("expected a value for {key}"));
    }
    Ok((key, value.trim(), rest))
}

fn parse_count(key: &str, value: &str, min: u64, max: u64) -> Result<u64, String> {
    let count = value.parse().ok().filter(|count| (min..=max).contains(count));
    count.ok_or_else(|| format!("invalid {key} '{value}': expected an integer from {min} to {max}"))
}

/// Separates a flag from its value, as in `-R span[hosts=1]`. The value can contain spaces.
fn option_words(option: &str) -> Vec<String> {
    match option.split_once(' ').filter(|(flag, _)| !flag.contains('=')) {
        Some((flag, value)) => vec![flag.to_owned(), value.trim_start().to_owned()],
        None => vec![option.to_owned()],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_shape_with_only_cores_uses_defaults() {
        let expected = WorkerShape { cores: 64, ram_mb: 65_536, slots: 64, ..WorkerShape::default() };
        assert_eq!(parse_shape("cores=64"), Ok(expected));
    }

    #[test]
    fn parse_shape_keeps_commas_spaces_and_equal_signs_in_values() {
        let text =
            r#"cores=8, gpus=2,time=4h,resource=io=2,option=-R a b,option="--exclude=n1,n2",setup=export A="b c""#;
        let shape = parse_shape(text).unwrap();
        assert_eq!(shape.gpus, 2);
        assert_eq!(shape.time_s, Some(14_400));
        assert_eq!(shape.resources.largest_request("io"), 2000);
        assert_eq!(shape.options, ["-R", "a b", "--exclude=n1,n2"]);
        assert_eq!(shape.setup.as_deref(), Some(r#"export A="b c""#));
    }

    #[test]
    fn parse_invalid_shape_names_the_problem() {
        for (text, expected) in [
            ("", "number of cores"),
            ("cores=0", "from 1 to"),
            ("cores=1,cores=2", "only once"),
            ("cores=1,mem=2G", "unknown key 'mem'"),
            ("cores=1,partition=a,b", "double quotes"),
            ("cores=1,setup=\"a", "closing quote"),
            ("cores=1,setup=", "a value for setup"),
            ("cores=1,time=60", "at least 5m"),
            ("cores=1,gpu-model=a100", "gpus=N"),
        ] {
            let error = parse_shape(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
