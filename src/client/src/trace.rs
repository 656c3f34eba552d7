//! Carries the W3C trace context from the submitter to the handler, in the job's `meta`.

use std::collections::HashMap;

use serde_json::{Map, Value};

const FIELDS: [&str; 3] = ["traceparent", "tracestate", "baggage"];

tokio::task_local! {
    static CURRENT: TraceContext;
}

/// The W3C fields `traceparent`, `tracestate` and `baggage`.
///
/// The context converts from and to a `HashMap<String, String>`, which OpenTelemetry's propagators accept as a carrier.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TraceContext {
    fields: HashMap<String, String>,
}

impl TraceContext {
    /// Returns the context of the enclosing [`TraceContext::scope`]. Every handler runs in the scope of its job.
    pub fn current() -> Self {
        CURRENT.try_with(Clone::clone).unwrap_or_default()
    }

    /// Runs `future`, and attaches this context to the jobs that the future submits.
    pub async fn scope<F: Future>(self, future: F) -> F::Output {
        CURRENT.scope(self, future).await
    }

    /// Returns a field, such as `traceparent`.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.fields.get(name).map(String::as_str)
    }

    /// Returns whether the context has no fields.
    pub fn is_empty(&self) -> bool {
        self.fields.is_empty()
    }

    pub(crate) fn sync_scope<T>(self, function: impl FnOnce() -> T) -> T {
        CURRENT.sync_scope(self, function)
    }

    pub(crate) fn from_meta(meta: &Map<String, Value>) -> Self {
        FIELDS.into_iter().filter_map(|name| Some((name, meta.get(name)?.as_str()?))).collect()
    }

    /// Replaces all fields, because the `tracestate` of one trace must not accompany the `traceparent` of another.
    pub(crate) fn write_to(self, meta: &mut Map<String, Value>) {
        meta.retain(|name, _| !FIELDS.contains(&name.as_str()));
        meta.extend(self.fields.into_iter().map(|(name, value)| (name, value.into())));
    }
}

/// Selects the W3C fields from any headers.
impl<N: AsRef<str>, V: Into<String>> FromIterator<(N, V)> for TraceContext {
    fn from_iter<I: IntoIterator<Item = (N, V)>>(headers: I) -> Self {
        let headers = headers.into_iter().map(|(name, value)| (name.as_ref().to_ascii_lowercase(), value.into()));
        Self { fields: headers.filter(|(name, value)| FIELDS.contains(&name.as_str()) && !value.is_empty()).collect() }
    }
}

impl From<HashMap<String, String>> for TraceContext {
    fn from(carrier: HashMap<String, String>) -> Self {
        carrier.into_iter().collect()
    }
}

#[expect(clippy::implicit_hasher, reason = "a generic hasher would break type inference for callers")]
impl From<TraceContext> for HashMap<String, String> {
    fn from(context: TraceContext) -> Self {
        context.fields
    }
}
