//! Rewrites API errors in command-line terms: flags instead of fields, and limits in the flags' units. The limits are
//! defined only in the API, which uses milliseconds and megabytes.

use raftq_api::{CauseDetails, ErrorBody};
use raftq_client::ClientError;
use raftq_types::{error_code::ErrorCode, refusal::Refusal};
use serde::Deserialize;
use serde_json::Number;

use crate::error::CliError;

/// The unit of a field.
#[derive(Clone, Copy)]
enum Unit {
    Milliseconds,
    Seconds,
    Megabytes,
    Plain,
}

/// Fields whose flags have other names.
const FLAGS: [(&str, &str, Unit); 15] = [
    ("needs.cores", "cores", Unit::Plain),
    ("needs.ram_mb", "ram", Unit::Megabytes),
    ("needs.disk_mb", "disk", Unit::Megabytes),
    ("needs.time_s", "time", Unit::Seconds),
    ("timeout_s", "time-limit", Unit::Seconds),
    ("grace_s", "grace", Unit::Seconds),
    ("sleep", "sleep", Unit::Seconds),
    ("max_ram_mb", "ram-limit", Unit::Megabytes),
    ("backoff.base_ms", "backoff", Unit::Milliseconds),
    ("backoff.cap_ms", "backoff", Unit::Milliseconds),
    ("retries", "retries", Unit::Plain),
    ("lost_limit", "lost-limit", Unit::Plain),
    ("resources.gpu", "gpus", Unit::Plain),
    ("max_fails", "max-fails", Unit::Plain),
    ("tenant", "tenant", Unit::Plain),
];

impl CliError {
    /// Rewrites the error of a request that was built from flags.
    pub fn with_flag_names(self) -> Self {
        match self {
            CliError::Rejected(error) => CliError::Rejected(translate_error(error)),
            CliError::Client(ClientError::Refused(error)) => {
                CliError::Client(ClientError::Refused(translate_error(error)))
            }
            other => other,
        }
    }
}

fn translate_error(error: ErrorBody) -> ErrorBody {
    match message_for_flag(&error) {
        Some(message) => ErrorBody { message, ..error },
        None => error,
    }
}

/// Describes an invalid field as its flag, such as `--delay: must be from 0 to 3660d` for `delay_ms`.
fn message_for_flag(error: &ErrorBody) -> Option<String> {
    let field = error.details.get("field")?.as_str()?;
    let (flag, unit) = flag_for_field(field.strip_prefix("spec.").unwrap_or(field))?;
    let problem = error.message.strip_prefix(field)?.strip_prefix(": ")?;
    // If the error has only a message, converting it recovers the cause.
    let details = if error.details.contains_key("cause") {
        error.details.clone()
    } else {
        ErrorBody::from(Refusal::invalid(field, problem)).details
    };
    let CauseDetails { min, max, .. } = CauseDetails::deserialize(details).ok()?;
    Some(match (unit.format(min), unit.format(max)) {
        (Some(min), Some(max)) => format!("--{flag}: must be from {min} to {max}"),
        _ => format!("--{flag}: {}", problem.replace("run_at_ms", "--run-at")),
    })
}

fn flag_for_field(field: &str) -> Option<(String, Unit)> {
    if let Some((_, flag, unit)) = FLAGS.iter().find(|(name, ..)| *name == field) {
        return Some(((*flag).to_owned(), *unit));
    }
    let name = field.strip_suffix("_ms").filter(|name| !name.contains('.'))?;
    Some((name.replace('_', "-"), Unit::Milliseconds))
}

impl Unit {
    fn format(self, number: Option<Number>) -> Option<String> {
        let number = number?;
        let steps: &[(&str, f64)] = match self {
            Unit::Plain => return Some(number.to_string()),
            Unit::Milliseconds | Unit::Seconds => {
                &[("d", 86_400_000.0), ("h", 3_600_000.0), ("m", 60_000.0), ("s", 1000.0), ("ms", 1.0)]
            }
            Unit::Megabytes => &[("T", 1_048_576.0), ("G", 1024.0), ("M", 1.0)],
        };

        let number = number.as_f64()?;
        let number = if matches!(self, Unit::Seconds) { (number * 1000.0).round() } else { number };
        if number == 0.0 {
            return Some("0".to_owned());
        }

        // Use the largest unit that yields an integer.
        let (unit, step) = steps.iter().find(|(_, step)| number % step == 0.0)?;
        Some(format!("{}{unit}", number / step))
    }
}

/// Replaces field names in an error message with the corresponding flags.
pub fn with_field_flags(error: &ErrorBody) -> ErrorBody {
    let message = match ErrorCode::parse(&error.code) {
        Some(ErrorCode::NotCancelable) => {
            "the job is running; cancel it with --kill, or --after-op to let the current op finish".to_owned()
        }
        _ => error.message.clone(),
    };
    ErrorBody { message, ..error.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_from_details_are_displayed_in_flag_syntax() {
        let error = ErrorBody::new("invalid", "lease_ms: any wording").with("field", "lease_ms");
        let error = error.with("cause", "out_of_range").with("min", 1000).with("max", 86_400_000);
        assert_eq!(translate_error(error).message, "--lease: must be from 1s to 1d");
    }

    #[test]
    fn errors_without_cause_are_displayed_in_flag_syntax() {
        for (field, message, translated) in [
            ("needs.cores", "must be from 0 to 4096", "--cores: must be from 0 to 4096"),
            ("needs.ram_mb", "must be from 0 to 67108864", "--ram: must be from 0 to 64T"),
            ("needs.time_s", "must be from 0 to 316224000", "--time: must be from 0 to 3660d"),
            ("delay_ms", "must be from 0 to 316224000000", "--delay: must be from 0 to 3660d"),
            ("spec.lease_ms", "must be from 1000 to 86400000", "--lease: must be from 1s to 1d"),
            ("delete_after_ms", "must be from 0 to 316224000000", "--delete-after: must be from 0 to 3660d"),
            ("timeout_s", "must be from 0.001 to 316224000", "--time-limit: must be from 1ms to 3660d"),
            ("resources.gpu", "expected a whole number", "--gpus: expected a whole number"),
            ("every_ms", "must be at least a second", "--every: must be at least a second"),
            ("queue", "is too short", "queue: is too short"),
            ("delay_ms", "give it as run_at_ms", "--delay: give it as --run-at"),
        ] {
            let error = ErrorBody::new("invalid", format!("{field}: {message}")).with("field", field);
            assert_eq!(translate_error(error).message, translated);
        }
    }
}
