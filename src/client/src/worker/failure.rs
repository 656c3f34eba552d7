//! The ways in which a handler can end without a result.

use std::{any::Any, error::Error, fmt, sync::Arc, time::Duration};

use raftq_api::{DelayLimit, LeaseItem, ReleaseCause, StepSpec};
use serde::Serialize;
use serde_json::value::RawValue;

use super::{Task, lease, summary, task::check_encoded, updates::truncate, workflow::StepCause};
use crate::{encoding::encode_exact, request::millis};

type BoxError = Box<dyn Error + Send + Sync>;

/// The longest delay that the cluster accepts, which is ten years.
const DELAY_MS_MAX: u64 = 316_224_000_000;
const DATA_BYTES_MAX: usize = 64 << 10;
const REASON_BYTES_MAX: usize = 200;

/// The error of a handler. `?` converts any error or string to a failure that uses one of the job's retries, except
/// that a [`StepError`](crate::StepError) is permanent.
///
/// Like `anyhow::Error`, this type does not implement [`Error`], which would rule out that conversion.
#[derive(Debug)]
pub struct Failure {
    action: Action,
    /// Formatted on creation, so that the worker's thread never runs the application's `Display` code.
    message: String,
    source: Option<BoxError>,
    /// The error of the step's code, if `source` is a step's failure.
    step_source: Option<BoxError>,
    details: Box<Details>,
}

/// What the cluster stores besides the message.
#[derive(Clone, Debug, Default)]
struct Details {
    summary: Box<str>,
    error_type: Option<Box<str>>,
    reason: Option<Box<str>>,
    data: Option<Box<RawValue>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Action {
    Retry,
    RetryAfter(Duration),
    Permanent,
    Snooze(Duration),
    /// Also delays this limit group, or all of the job's limit groups.
    SnoozeLimit(Duration, Option<Arc<str>>),
    Panic,
    Suspend,
}

/// The reason why a handler should stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Interrupt {
    /// A user canceled the job.
    #[error("the job was canceled")]
    Canceled,
    /// Another worker might already run the job. The outcome counts only if the cluster has kept the lease, as it does
    /// during an outage.
    #[error("the job's lease was lost")]
    LeaseLost,
    /// The grace period of a shutdown has expired. A result or an error requeues the job without using a retry.
    #[error("the worker is shutting down")]
    Shutdown,
    /// The attempt has an outcome, for example because middleware stopped waiting for a blocking handler.
    #[error("the attempt has ended")]
    Ended,
    /// The attempt has exceeded the job's [time limit](crate::NewJob::timeout). A result or an error fails the attempt
    /// with the reason `time`.
    #[error("the job exceeded its time limit")]
    TimedOut,
}

impl Failure {
    /// Fails the job without using its remaining retries.
    pub fn permanent(error: impl Into<BoxError>) -> Self {
        Self { action: Action::Permanent, ..Self::from(error) }
    }

    /// Fails the attempt, and replaces the job's backoff with `delay`.
    pub fn retry_after(delay: Duration, error: impl Into<BoxError>) -> Self {
        Self { action: Action::RetryAfter(delay), ..Self::from(error) }
    }

    /// Runs the job again after `delay`, without using a retry.
    pub fn snooze(delay: Duration) -> Self {
        Self::without_source(Action::Snooze(delay), format!("the job is snoozed for {delay:?}"))
    }

    /// Like [`Failure::snooze`], but also keeps every worker from starting jobs of one of the job's limit groups for
    /// `delay`, for example after an HTTP 429. If the cluster cannot delay the group, only this job is snoozed.
    pub fn snooze_limit(group: &str, delay: Duration) -> Self {
        Self { action: Action::SnoozeLimit(delay, Some(group.into())), ..Self::snooze(delay) }
    }

    /// Like [`Failure::snooze_limit`], for all of the job's limit groups.
    pub fn snooze_all_limits(delay: Duration) -> Self {
        Self { action: Action::SnoozeLimit(delay, None), ..Self::snooze(delay) }
    }

    /// Replaces the reason `error` with a word of your own, such as `declined`. It becomes the job's `fail_reason`, or
    /// the [step's reason](crate::StepError::reason).
    #[must_use]
    pub fn with_reason(mut self, reason: &str) -> Self {
        let reason = summary::shorten(reason, REASON_BYTES_MAX);
        self.details.reason = (!reason.is_empty()).then(|| reason.into());
        self
    }

    /// Attaches a value to a step's failure, which [`StepError::data`](crate::StepError::data) returns in every run.
    /// A value that is not JSON of at most 64 KiB is omitted, and the failure's message says so.
    #[must_use]
    pub fn with_data(mut self, data: impl Serialize) -> Self {
        match check_encoded("failure's data", encode_exact(&data), DATA_BYTES_MAX) {
            Ok(data) => self.details.data = Some(data),
            Err(error) => {
                self.message = format!("{} ({error})", self.message);
                self.details.summary = summary::one_line(&format!("{} ({error})", self.details.summary));
            }
        }
        self
    }

    /// Returns whether the failure is [permanent](Self::permanent).
    pub fn is_permanent(&self) -> bool {
        self.action == Action::Permanent
    }

    /// Returns whether the handler [snoozed](Self::snooze) or [was suspended](Self::is_suspension).
    pub fn is_snooze(&self) -> bool {
        matches!(self.action, Action::Snooze(_) | Action::SnoozeLimit(..) | Action::Suspend)
    }

    /// Returns whether the handler was stopped because its job waits for children, a time or a signal,
    /// continues on another worker after a shutdown, has diverged from its history, or has undone its steps.
    pub fn is_suspension(&self) -> bool {
        self.action == Action::Suspend
    }

    /// Returns whether the handler panicked.
    pub fn is_panic(&self) -> bool {
        self.action == Action::Panic
    }

    /// Returns the original error if its type is `E`. In middleware, this also finds the error behind a
    /// [`StepError`](crate::StepError), if the step has failed in this run.
    pub fn downcast_ref<E: Error + 'static>(&self) -> Option<&E> {
        self.source.iter().chain(&self.step_source).find_map(|error| error.downcast_ref())
    }

    /// Adds the original error of the failed step. The handler never sees that error, which is unavailable in a replay.
    pub(super) fn with_step_source(self, task: &Task) -> Self {
        let original =
            self.failed_step().and_then(|step| task.workflow().change(|run| run.original_errors.remove(step)));
        Self { step_source: original.and_then(|original| original.source), ..self }
    }

    /// Returns the step whose error the handler has passed on.
    pub(super) fn failed_step(&self) -> Option<&str> {
        let first = self.source.as_deref().map(|error| error as &dyn Error);
        let mut chain = std::iter::successors(first, |&error| error.source());
        chain.find_map(<dyn Error>::downcast_ref::<StepCause>).map(|cause| &*cause.step)
    }

    pub(super) fn from_panic(payload: Box<dyn Any + Send>) -> Self {
        let text = payload.downcast_ref::<String>().map(String::as_str).or_else(|| payload.downcast_ref().copied());
        let message = format!("the handler panicked: {}", text.unwrap_or("no message"));
        Self::without_source(Action::Panic, message)
    }

    /// Fails a job whose handler has misused steps.
    pub(super) fn invalid_step(message: String) -> Self {
        Self::permanent(message).with_reason("invalid_step")
    }

    pub(super) fn suspension() -> Self {
        Self::without_source(Action::Suspend, "the job is suspended".to_owned())
    }

    /// Returns a copy, and moves the original error into the copy.
    pub(super) fn take_source(&mut self) -> Self {
        Self {
            action: self.action.clone(),
            message: self.message.clone(),
            source: self.source.take(),
            step_source: self.step_source.take(),
            details: self.details.clone(),
        }
    }

    /// Returns the fields of a step that has failed in this way.
    pub(super) fn to_step_spec(&self) -> StepSpec {
        let Details { summary, error_type, data, .. } = (*self.details).clone();
        StepSpec { error: Some(summary), error_type, reason: Some(self.reason().into()), data, ..StepSpec::default() }
    }

    pub(super) fn to_lease_call(&self, interrupt: Option<Interrupt>) -> LeaseItem {
        let delay_ms = |delay| Some(millis(delay).min(DELAY_MS_MAX));
        let has_timed_out = interrupt == Some(Interrupt::TimedOut);
        let reason = if has_timed_out { "time" } else { self.reason() };

        let failure = LeaseItem {
            outcome: Some("failure".into()),
            fail_reason: Some(reason.into()),
            error: Some(truncate(&self.message).into()),
            summary: Some(self.details.summary.clone()).filter(|summary| !summary.is_empty()),
            ..lease::call("finish")
        };

        match self.action.clone() {
            // Libraries rarely preserve the cause, so any ordinary error after an interrupt counts as its consequence.
            Action::Retry | Action::RetryAfter(_) if interrupt.is_some() && !has_timed_out => {
                lease::release(ReleaseCause::Interrupted)
            }
            Action::Retry | Action::Panic => failure,
            Action::Suspend => lease::call("suspend"),
            Action::RetryAfter(delay) => LeaseItem { delay_ms: delay_ms(delay), ..failure },
            Action::Permanent => LeaseItem { retryable: Some(false), ..failure },
            Action::Snooze(delay) => LeaseItem { delay_ms: delay_ms(delay), ..lease::release(ReleaseCause::Snoozed) },
            Action::SnoozeLimit(delay, name) => LeaseItem {
                delay_ms: delay_ms(delay),
                delay_limit: delay_ms(delay).map(|delay_ms| DelayLimit { name, delay_ms }),
                ..lease::release(ReleaseCause::Snoozed)
            },
        }
    }

    fn without_source(action: Action, message: String) -> Self {
        let details = Box::new(Details { summary: summary::one_line(&message), ..Details::default() });
        Self { action, message, source: None, step_source: None, details }
    }

    fn reason(&self) -> &str {
        self.details.reason.as_deref().unwrap_or(if self.is_panic() { "panic" } else { "error" })
    }
}

impl<E: Into<BoxError>> From<E> for Failure {
    fn from(error: E) -> Self {
        let error = error.into();
        let chain = std::iter::successors(Some(&*error as &dyn Error), |&error| error.source());
        // A retry would only replay the step's error.
        let action = if chain.clone().any(<dyn Error>::is::<StepCause>) { Action::Permanent } else { Action::Retry };
        let message = chain.map(ToString::to_string).collect::<Vec<_>>().join(": ");
        let error_type = summary::type_name::<E>();
        let summary = summary::summarize(error_type.as_deref(), &*error);
        let details = Box::new(Details { summary, error_type, ..Details::default() });
        Self { action, message, source: Some(error), step_source: None, details }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.message)
    }
}
