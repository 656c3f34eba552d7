//! Tracks the terminal state after a job's output, which can stop mid-line or leave a color set. raftq uses this state
//! to start its next message on a new, unstyled line.

use std::sync::atomic::{AtomicBool, Ordering};

const ESCAPE: u8 = 0x1b;

pub struct TerminalState {
    is_within_line: AtomicBool,
    may_have_style: AtomicBool,
}

impl TerminalState {
    pub const fn new() -> Self {
        Self { is_within_line: AtomicBool::new(false), may_have_style: AtomicBool::new(false) }
    }

    /// Records that these bytes were printed.
    pub fn record_output(&self, bytes: &[u8]) {
        let Some(last) = bytes.last() else { return };
        self.is_within_line.store(*last != b'\n', Ordering::Relaxed);
        if bytes.contains(&ESCAPE) {
            self.may_have_style.store(true, Ordering::Relaxed);
        }
    }

    /// Returns the prefix that resets the terminal before a raftq message.
    pub fn line_prefix(&self) -> &'static str {
        let may_have_style = self.may_have_style.swap(false, Ordering::Relaxed);
        match (may_have_style, self.is_within_line.swap(false, Ordering::Relaxed)) {
            (true, true) => "\x1b[0m\n",
            (true, false) => "\x1b[0m",
            (false, true) => "\n",
            (false, false) => "",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_prefix_terminates_partial_command_output() {
        let cursor = TerminalState::new();
        for (printed, begin) in [
            (&[""][..], ""),
            (&["one\n"], ""),
            (&["one\n", "two"], "\n"),
            (&["one", "\n", ""], ""),
            (&["\x1b[31mone\n"], "\x1b[0m"),
            (&["\x1b[31mone", "two"], "\x1b[0m\n"),
        ] {
            printed.iter().for_each(|text| cursor.record_output(text.as_bytes()));
            assert_eq!(cursor.line_prefix(), begin, "{printed:?}");
            assert_eq!(cursor.line_prefix(), "", "{printed:?}");
        }
    }
}
