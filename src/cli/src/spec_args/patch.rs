//! Converts flags to a JSON merge patch that changes only the fields that the flags name.

use raftq_api::{Spec, json::big_numbers};
use raftq_common::clock::Clock;
use serde_json::{Map, Value, json};

use super::{JobArgs, resolve_working_dir, row_requests::fixed, values::seconds};
use crate::error::CliError;

impl JobArgs {
    pub fn patch(&self) -> Result<Map<String, Value>, CliError> {
        self.check_mistakes()?;

        let directory = self.cwd.as_deref().map(|cwd| resolve_working_dir(Some(cwd))).transpose()?;
        let mut spec = Spec {
            sleep: self.sleep.map(seconds),
            kind: self.kind.as_deref().map(Into::into),
            args: self.args.clone(),
            body: self.read_body()?,
            ..self.apply_settings(self.command_spec(directory.map(|directory| directory.path)))
        };
        // The cluster ignores a delay that equals the job's stored delay, although that one started earlier.
        if let Some(delay_ms) = spec.delay_ms.take_if(|delay_ms| *delay_ms > 0) {
            spec.run_at_ms = Some(Clock::system().wall_ms().saturating_add(delay_ms));
        }

        spec.expire_ms = self.expire.map(super::milliseconds);

        let text = serde_json::to_string(&spec).expect("specs encode");
        let mut fields: Map<String, Value> = serde_json::from_str(&big_numbers::escape_numbers(&text))
            .map_err(|error| CliError::usage(format!("invalid JSON in --args or --meta: {error}")))?;

        // An op has either arguments or a body.
        for (field, replaced) in [("args", "body"), ("body", "args")] {
            if fields.get(field).is_some_and(|value| !value.is_null()) {
                fields.insert(replaced.to_owned(), Value::Null);
            }
        }
        for (field, changes) in [("needs", self.needs_patch()), ("resources", self.resources_patch())] {
            if !changes.is_empty() {
                fields.insert(field.to_owned(), changes.into());
            }
        }
        Ok(fields)
    }

    /// A spec's `needs` would reset the requests that have no flag.
    fn needs_patch(&self) -> Map<String, Value> {
        let needs = [
            ("cores", fixed(self.cores.as_ref()).map(|cores| json!(cores))),
            ("ram_mb", fixed(self.ram.as_ref()).map(Into::into)),
            ("disk_mb", fixed(self.disk.as_ref()).map(Into::into)),
            ("time_s", fixed(self.time.as_ref()).map(|time| time.whole_seconds().into())),
        ];
        needs.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
    }

    /// An amount of 0 removes the request.
    fn resources_patch(&self) -> Map<String, Value> {
        let amounts = self.requested_amounts();
        amounts.map(|(name, amount)| (name.to_owned(), json!((amount.milli > 0).then_some(amount)))).collect()
    }
}
