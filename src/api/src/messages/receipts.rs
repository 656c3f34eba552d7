//! How far a workflow's handler has come: what a grant says about earlier runs, and what a lease call says about this
//! one.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

#[cfg(test)]
use raftq_types::limits;
use raftq_types::{
    command::{self, LeaseActionModifier, StatedOption},
    refusal::Refusal,
    workflow,
};
use serde::{Deserialize, Serialize, de::IgnoredAny};
use serde_json::value::RawValue;

use super::leases::LeaseItem;
use crate::json::object;

/// What the earlier runs of a workflow have left for this run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
#[non_exhaustive]
pub struct ReplayState {
    /// An earlier run has received the outcomes below this order. Absent if that is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub received: Option<u64>,
    /// The `emitted` of the run that has come furthest. Absent if that is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub emitted: Option<u64>,
    /// The waits whose signals no handler has received.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unread: Vec<Arc<str>>,
    /// The steps that have failed and will run again.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub backoffs: Vec<StepBackoff>,
    /// The steps that were running or in backoff, and have no outcome. A replay must call them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub started: Vec<Arc<str>>,
    /// Whether this run only undoes the job's steps.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub undoing: bool,
    /// In a final run: the steps that were unfinished when it became due. Absent if that is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interrupted: Option<Vec<Arc<str>>>,
    /// The highest place at which an earlier run can have emitted values. Absent if the job has no steps.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_place: Option<u64>,
    /// Whether an emitted value can have a `place`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub places: bool,
    /// Whether a continuation inherits the job's options.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub inherits: bool,
}

/// A step that has failed and will run again.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
#[non_exhaustive]
pub struct StepBackoff {
    pub name: Arc<str>,
    /// The step's failed attempts so far.
    pub failures: u32,
    /// How long after the grant the step can start.
    pub wait_ms: u64,
}

/// What the handler has received. All lists contain the names of steps.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
#[non_exhaustive]
pub struct Receipt {
    /// One more than the highest `order` that the handler has received.
    #[serde(deserialize_with = "object::or_absent")]
    pub received: u64,
    /// The number of values that this run had emitted outside steps once its handler had processed those outcomes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub emitted: Option<u64>,
    /// The waits whose signals the handler has received.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "object::short_list_or_absent")]
    #[cfg_attr(test, schemars(length(max = limits::STEPS_MAX)))]
    pub read: Vec<Arc<str>>,
    /// For suspend: the waits for signals that the handler has called but not awaited.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "object::short_list_or_absent")]
    #[cfg_attr(test, schemars(length(max = limits::STEPS_MAX)))]
    pub held: Vec<Arc<str>>,
    /// The stored waits that the handler has not called, for the same signals as the waits that this call opens. For a
    /// failure: the waits that return their signals.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "object::short_list_or_absent")]
    #[cfg_attr(test, schemars(length(max = limits::STEPS_MAX)))]
    pub withdrawn: Vec<Arc<str>>,
    /// Whether the handler has received a step's error with the reason `canceled`.
    #[serde(skip_serializing_if = "std::ops::Not::not", deserialize_with = "object::or_absent")]
    pub canceled: bool,
    /// For a failure: the steps whose errors have failed the attempt.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "object::short_list_or_absent")]
    #[cfg_attr(test, schemars(length(max = limits::STEPS_MAX)))]
    pub retrying: Vec<Arc<str>>,
    /// For suspend and a failure: the steps for whose backoff the handler is waiting.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "object::short_list_or_absent")]
    #[cfg_attr(test, schemars(length(max = limits::STEPS_MAX)))]
    pub backoff: Vec<Arc<str>>,
    /// For a failure: another branch of the handler can continue during the backoff.
    #[serde(skip_serializing_if = "std::ops::Not::not", deserialize_with = "object::or_absent")]
    pub resume: bool,
    /// For suspend: resumes the job after this time, even if none of its waits has ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(max = limits::DELAY_MS_MAX)))]
    pub resume_after_ms: Option<u64>,
}

impl StepBackoff {
    pub fn new(name: Arc<str>, failures: u32, wait_ms: u64) -> Self {
        Self { name, failures, wait_ms }
    }
}

impl LeaseItem {
    /// Like [`LeaseItem::into_call`], without moving this large struct. What remains of the item is meaningless.
    pub(super) fn take_call(&mut self) -> Result<command::LeaseItem, Refusal> {
        let mut modifiers = Vec::new();

        if let Some(receipt) = self.receipt.take() {
            if !matches!(&*self.verb, "record" | "suspend" | "finish") {
                return Err(Refusal::invalid("receipt", "only record, suspend and finish accept receipt"));
            }
            modifiers.push(LeaseActionModifier::Receipt(Box::new(receipt.into_queue()?)));
        }

        if let Some(spec) = self.continue_as.take() {
            if !self.is_success() || self.result.is_some() || !self.jobs.is_empty() {
                return Err(Refusal::invalid("continue_as", "expected a success without a result and without jobs"));
            }
            modifiers.push(LeaseActionModifier::Inherit(stated_options(&spec)));

            // As one of the call's jobs, the spec passes the same checks as a child, and gets the same forced user.
            self.jobs.push(spec);
            modifiers.push(LeaseActionModifier::Continue);
        }

        let continues = modifiers.contains(&LeaseActionModifier::Continue);
        let mut call = self.take_action(modifiers)?;
        if continues && call.action.jobs_mut().iter().flatten().any(|spec| spec.awaited().next().is_some()) {
            return Err(Refusal::invalid(
                "continue_as.depends",
                "a continuation cannot have dependencies; wait in a step",
            ));
        }
        Ok(call)
    }
}

impl Receipt {
    fn into_queue(self) -> Result<workflow::Receipt, Refusal> {
        let receipt = workflow::Receipt {
            received: self.received,
            emitted: workflow::EmittedValues { count: self.emitted.unwrap_or(0), checksum: 0 },
            read: self.read,
            held: self.held,
            withdrawn: self.withdrawn,
            canceled: self.canceled,
            compensating: false,
            retrying: self.retrying,
            backoff: self.backoff,
            resume: self.resume,
            resume_after_ms: self.resume_after_ms,
            compensations: Vec::new(),
        };
        receipt.check().map(|()| receipt)
    }
}

/// Returns the options that a spec states, even if it only repeats a default. An invalid spec is rejected later.
fn stated_options(spec: &RawValue) -> BTreeSet<StatedOption> {
    const FIELDS: [(&str, StatedOption); 11] = [
        ("queue", StatedOption::Queue),
        ("limits", StatedOption::Limits),
        ("resources", StatedOption::Resources),
        ("keep_output", StatedOption::KeepOutput),
        ("on_failure", StatedOption::OnFailure),
        ("rerun_on_loss", StatedOption::RerunOnLoss),
        ("retries", StatedOption::Retries),
        ("lost_limit", StatedOption::LostLimit),
        ("backoff", StatedOption::Backoff),
        ("lease_ms", StatedOption::Lease),
        ("needs_override", StatedOption::NeedsOverride),
    ];

    let fields: BTreeMap<String, Option<IgnoredAny>> = serde_json::from_str(spec.get()).unwrap_or_default();
    let is_stated = |name: &str| fields.get(name).is_some_and(Option::is_some);
    FIELDS.into_iter().filter(|(name, _)| is_stated(name)).map(|(_, option)| option).collect()
}
