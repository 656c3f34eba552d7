//! Buffers a handler's progress, checkpoint and log lines until the next lease renewal.

use std::collections::VecDeque;

use raftq_api::{LeaseItem, LogEntry};
use serde_json::value::RawValue;

use super::{lease, summary::shorten};

const TEXT_BYTES_MAX: usize = 4096;
/// Bounds the memory of a handler that logs faster than the cluster stores lines. The oldest lines are dropped.
const BUFFERED_LINES_MAX: usize = 10_000;
const LINES_PER_TOUCH: usize = 250;

#[derive(Debug, Default)]
pub(super) struct Updates {
    pub progress: Option<Box<RawValue>>,
    pub checkpoint: Option<Box<RawValue>>,
    log: VecDeque<LogEntry>,
    log_sequence: u64,
}

impl Updates {
    pub fn push_log(&mut self, text: &str) {
        if self.log.len() == BUFFERED_LINES_MAX {
            self.log.pop_front();
        }
        self.log.push_back(LogEntry { kind: "message".into(), text: truncate(text).into() });
    }

    /// Adds later progress and log lines.
    pub fn append(&mut self, later: Self) {
        self.progress = later.progress.or(self.progress.take());
        self.log.extend(later.log);
        self.log.drain(..self.log.len().saturating_sub(BUFFERED_LINES_MAX));
    }

    /// Returns how many touches it takes to send everything.
    pub fn pending_touches(&self) -> usize {
        let has_values = self.progress.is_some() || self.checkpoint.is_some();
        self.log.len().div_ceil(LINES_PER_TOUCH).max(usize::from(has_values))
    }

    /// Moves the oldest updates into a touch.
    pub fn take_touch(&mut self) -> LeaseItem {
        let log: Vec<LogEntry> = self.log.drain(..self.log.len().min(LINES_PER_TOUCH)).collect();
        self.log_sequence += 1;
        LeaseItem {
            log_seq: (!log.is_empty()).then_some(self.log_sequence),
            log,
            progress: self.progress.take(),
            checkpoint: self.checkpoint.take(),
            ..lease::call("touch")
        }
    }
}

/// Shortens an error or a log line to the length that the cluster accepts.
pub(super) fn truncate(text: &str) -> &str {
    shorten(text, TEXT_BYTES_MAX)
}
