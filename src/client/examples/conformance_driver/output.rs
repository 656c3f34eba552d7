//! Writes the driver's messages, and maps the client's errors to the suite's codes.

use raftq_client::{ClientError, ResultError, WaitError, api::ErrorBody};
use serde::Serialize;
use serde_json::{Value, json};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::{Layer, layer::Context};

#[derive(Serialize)]
pub struct DriverError(ErrorBody);

/// Turns the worker's log records about its contact with the cluster and its stuck handlers into events.
pub struct LogEvents;

impl<S: Subscriber> Layer<S> for LogEvents {
    fn on_event(&self, event: &Event<'_>, _context: Context<'_, S>) {
        if event.metadata().target() == "raftq_client::worker::contact" {
            let is_lost = *event.metadata().level() == Level::ERROR;
            emit(json!({ "event": if is_lost { "contact_lost" } else { "contact_restored" } }));
        } else if event.metadata().target() == "raftq_client::worker::stuck"
            && event.fields().any(|field| field.name() == "job")
        {
            emit(json!({ "event": "handler_stuck" }));
        }
    }
}

pub fn emit(message: Value) {
    println!("{message}");
}

impl From<ClientError> for DriverError {
    fn from(error: ClientError) -> Self {
        let message = error.to_string();
        Self(match error {
            ClientError::Refused(body) => body,
            ClientError::OutcomeUnknown { key, .. } => ErrorBody::new("outcome_unknown", message).with("key", key),
            ClientError::Unreachable { .. } => ErrorBody::new("unreachable", message),
            ClientError::NoLeader { .. } => ErrorBody::new("no_leader", message),
            ClientError::Timeout { .. } => ErrorBody::new("timeout", message),
            ClientError::Protocol { .. } => ErrorBody::new("unexpected_response", message),
            ClientError::Usage(_) => ErrorBody::new("usage", message),
        })
    }
}

impl From<ResultError> for DriverError {
    fn from(error: ResultError) -> Self {
        match error {
            ResultError::Client(error) => error.into(),
            error => Self(ErrorBody::new("result_unavailable", error.to_string())),
        }
    }
}

impl From<WaitError> for DriverError {
    fn from(error: WaitError) -> Self {
        let message = error.to_string();
        match error {
            WaitError::Client(error) => error.into(),
            WaitError::Timeout(_) => Self(ErrorBody::new("wait_timeout", message)),
            WaitError::Failed(failure) => {
                let body = ErrorBody::new("job_failed", message).with("status", failure.status.to_string());
                Self(body.with("reason", failure.reason).with("error", failure.error))
            }
            _ => Self(ErrorBody::new("protocol", message)),
        }
    }
}
