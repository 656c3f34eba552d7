//! What a worker states about its handler, so that the cluster does not have to guess. Requires feature level 14.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    codec::extension::extended_layout,
    limits::{self, check_count, check_name, check_range},
    refusal::Refusal,
};

/// Accompanies a `record`, `suspend` or `finish` call. All lists contain the names of steps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Receipt {
    /// The handler has received the outcomes below this order.
    pub received: u64,
    pub emitted: EmittedValues,
    /// The waits whose signals the handler has received.
    pub read: Vec<Arc<str>>,
    /// The waits that the handler has called but not awaited, which keep their signals.
    pub held: Vec<Arc<str>>,
    /// The waits that the handler no longer calls, and that compete with the waits of this call.
    pub withdrawn: Vec<Arc<str>>,
    /// Whether the handler has received the job's cancellation.
    pub canceled: bool,
    /// Whether a compensation step is running.
    pub compensating: bool,
    /// The steps whose errors have failed the attempt.
    pub retrying: Vec<Arc<str>>,
    /// The steps for whose backoff the handler was waiting.
    pub backoff: Vec<Arc<str>>,
    /// Whether another branch can continue during the backoff.
    pub resume: bool,
    /// The longest duration of a suspension.
    pub resume_after_ms: Option<u64>,
    /// The waits of this call that undo earlier work. Requires feature level 15.
    pub compensations: Vec<Arc<str>>,
}

extended_layout!(Receipt {
    received, emitted, read, held, withdrawn, canceled, compensating, retrying, backoff, resume, [resume_after_ms]
} adds { compensations });

/// The values that a run has emitted outside steps. A replay compares its own values with them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EmittedValues {
    pub count: u64,
    /// Only the workers of version 0.14.0 send and interpret a checksum.
    pub checksum: u32,
}

impl Receipt {
    pub fn check(&self) -> Result<(), Refusal> {
        let lists = [
            ("receipt.read", &self.read),
            ("receipt.held", &self.held),
            ("receipt.withdrawn", &self.withdrawn),
            ("receipt.retrying", &self.retrying),
            ("receipt.backoff", &self.backoff),
            ("receipt.compensations", &self.compensations),
        ];
        for (field, names) in lists {
            check_count(field, names.len(), limits::STEPS_MAX as usize)?;
            names.iter().try_for_each(|name| check_name(field, name))?;
        }

        check_range("receipt.resume_after_ms", self.resume_after_ms.unwrap_or(0), 0, limits::DELAY_MS_MAX)
    }
}
