//! Tells the author of a test about the options that the test cluster ignores.

use std::collections::BTreeSet;

use raftq_api::{JobSpec, Spec};
use serde_json::Value;

/// The job fields that have the same effect as in a real cluster. Any other field, including a future one, is ignored.
const SUPPORTED_FIELDS: [&str; 25] = [
    "args",
    "as",
    "backoff",
    "comment",
    "delay_ms",
    "depends",
    "grace_s",
    "groups",
    "kind",
    "max_fails",
    "meta",
    "name",
    "on_conflict",
    "on_failure",
    "priority",
    "queue",
    "reason",
    "rerun_on_loss",
    "resources",
    "retries",
    "run_at_ms",
    "tenant",
    "timeout_s",
    "unique",
    "unique_until",
];

#[derive(Default)]
pub(crate) struct Warnings {
    pub reported: BTreeSet<String>,
}

impl Warnings {
    pub fn check(&mut self, spec: &Spec) {
        if !spec.resources.is_empty() {
            self.warn("a job that requests resources will not run, because a Worker offers none");
        }
        // The payload and the metadata can be JSON that `Value` cannot hold.
        self.check_fields(serde_json::to_value(Spec { args: None, meta: None, ..spec.clone() }));
    }

    /// Returns the part of a spec that the test cluster stores, and warns about the rest.
    pub fn drop_extras(&mut self, spec: JobSpec) -> Spec {
        self.check_fields(Ok(serde_json::json!({ "expire_ms": spec.expire_ms })));
        spec
    }

    fn check_fields(&mut self, options: serde_json::Result<Value>) {
        let Ok(Value::Object(fields)) = options else { return };
        for name in fields.keys().filter(|name| !SUPPORTED_FIELDS.contains(&name.as_str())) {
            self.warn(&format!("the test cluster ignores the job field `{name}`; use a TestNode to test it"));
        }
    }

    /// Reports each warning once. Few tests install a `tracing` subscriber, so standard error is the fallback.
    pub fn warn(&mut self, message: &str) {
        if !self.reported.insert(message.to_owned()) {
            return;
        }
        if tracing::enabled!(tracing::Level::WARN) {
            tracing::warn!("{message}");
        } else {
            eprintln!("raftq: warning: {message}");
        }
    }
}
