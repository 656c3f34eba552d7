//! Parses the values of the flags that describe a job, and converts them to the API's units.

use std::{collections::BTreeMap, time::Duration};

use raftq_api::{Backoff, Body, Depends, explain_json};
use raftq_types::{job::Status, rate::Rate};
use serde_json::{Number, json, value::RawValue};

use crate::{
    error::CliError,
    parse::{input, units},
};

const ANY_OUTCOME: &str = "any";

/// The value of `--time`.
#[derive(Clone, Copy, Debug)]
pub struct TimeEstimate {
    duration: Duration,
    /// Whether the user wrote `H:MM:SS`. In Slurm, this flag with this syntax sets a limit.
    pub is_slurm_syntax: bool,
}

impl TimeEstimate {
    pub fn parse(text: &str) -> Result<Self, String> {
        Ok(Self {
            duration: units::parse_duration(text)?,
            is_slurm_syntax: units::parse_clock_duration(text).is_some(),
        })
    }

    pub fn whole_seconds(self) -> u64 {
        self.duration.as_secs_f64().ceil() as u64
    }
}

/// The text, or the content of a file after `@`: as text if it is UTF-8, otherwise as bytes.
pub fn parse_body(text: String) -> Result<Body, CliError> {
    let Some(path) = text.strip_prefix('@') else { return Ok(Body::Text(text.into())) };
    let file = input::open_value(path)
        .map_err(|error| CliError::usage(format!("{error}; for text that starts with `@`, use --text")))?;
    let bytes = file.read_job_field(input::SPEC_BYTES_MAX).map_err(CliError::usage)?;
    Ok(match String::from_utf8(bytes) {
        Ok(text) => Body::Text(text.into()),
        Err(error) => Body::Binary(error.into_bytes()),
    })
}

pub fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Writes whole seconds without a fraction.
pub fn seconds(duration: Duration) -> Number {
    let whole = duration.as_secs();
    if duration.subsec_nanos() == 0 {
        whole.into()
    } else {
        Number::from_f64(duration.as_secs_f64()).unwrap_or(whole.into())
    }
}

/// JSON, or a file with JSON after `@`.
pub fn parse_json(text: &str) -> Result<Box<RawValue>, String> {
    let text = text.strip_prefix('@').map_or_else(|| Ok(text.to_owned()), input::read_text)?;
    serde_json::from_str::<Box<RawValue>>(&text).map_err(|error| {
        let mistake = explain_json(&text, &error);
        let line = if text.trim_end().contains('\n') { format!("line {}: ", mistake.line) } else { String::new() };
        format!("invalid JSON: {line}{}", mistake.what)
    })
}

pub fn parse_assignment(text: &str) -> Result<(String, String), String> {
    let (name, value) =
        text.split_once('=').ok_or_else(|| format!("invalid variable '{text}': expected NAME=VALUE"))?;
    Ok((name.into(), value.into()))
}

/// Turns `17:succeeded,failed` into the API's form `[17, ["succeeded", "failed"]]`, and likewise `group:night:any`. A job
/// without statuses must succeed, and a group without statuses gets the empty list.
pub fn parse_depends(text: &str) -> Result<Depends, String> {
    let (target, statuses) = match text.strip_prefix("group:") {
        // A group's name can contain colons, so the last part is a list of statuses only if it starts with a status.
        Some(rest) => {
            let is_status = |word: &str| word == ANY_OUTCOME || Status::parse_outcome(word).is_some();
            let parts = rest.rsplit_once(':').filter(|(_, last)| last.split(',').next().is_some_and(is_status));
            let (name, statuses) = parts.unwrap_or((rest, ""));
            (json!(format!("group:{name}")), statuses)
        }
        None => {
            let (id, statuses) = text.split_once(':').unwrap_or((text, ""));
            let invalid = |_| format!("invalid dependency '{text}': expected 17, 17:failed or group:NAME:succeeded");
            let statuses = if statuses.trim_matches(',').is_empty() { "succeeded" } else { statuses };
            (json!(id.parse::<u64>().map_err(invalid)?), statuses)
        }
    };

    let statuses = if statuses == ANY_OUTCOME { "succeeded,failed,canceled" } else { statuses };
    let statuses: Vec<&str> = statuses.split(',').filter(|status| !status.is_empty()).collect();
    serde_json::from_value(json!([target, statuses])).map_err(|error| error.to_string())
}

pub fn parse_backoff(text: &str) -> Result<Backoff, String> {
    let (base, cap) = text.split_once("..").map_or((text, None), |(base, cap)| (base, Some(cap)));
    let base_ms = Some(milliseconds(units::parse_duration(base)?));
    let cap_ms = cap.map(units::parse_duration).transpose()?.map(milliseconds);
    Ok(Backoff { base_ms, cap_ms })
}

/// Rewrites `smtp:100/min` as `smtp:100/m`, so that stored jobs have one spelling. Leaves other text
/// to the cluster, which validates it.
pub fn with_short_rate(limit: &str) -> String {
    let rated = limit.rsplit_once(':').and_then(|(name, rate)| Some((name, rate.parse::<Rate>().ok()?)));
    rated.map_or_else(|| limit.to_owned(), |(name, rate)| format!("{name}:{rate}"))
}

/// Variables that describe this shell and mean nothing to another process.
const SHELL_VARIABLES: [&str; 4] = ["PWD", "OLDPWD", "SHLVL", "_"];

/// Returns this process's environment without raftq's own variables.
pub fn inherited_environment() -> Result<BTreeMap<String, String>, CliError> {
    let mut exported = BTreeMap::new();
    for (name, value) in std::env::vars_os() {
        let shown = name.to_string_lossy();
        if shown.starts_with("RAFTQ_") || SHELL_VARIABLES.contains(&&*shown) {
            continue;
        }
        let (Some(name), Some(value)) = (name.to_str(), value.to_str()) else {
            return Err(CliError::usage(format!(
                "cannot inherit the variable {shown}: it is not UTF-8; unset it, or pass the others with -e"
            )));
        };
        exported
            .insert(name.to_owned(), if name == "PATH" { without_worker_directory(value) } else { value.to_owned() });
    }
    Ok(exported)
}

/// Each worker process adds another directory, which would make the same submission look like different work.
fn without_worker_directory(path: &str) -> String {
    let entries =
        path.split(':').filter(|entry| entry.rsplit('/').next() != Some(raftq_types::runner::PROGRAM_DIRECTORY));
    entries.collect::<Vec<_>>().join(":")
}
