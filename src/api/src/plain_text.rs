//! Reduces a command's output to plain text for summaries and search. The output itself is served unchanged.

use anstream::adapter::strip_str;
use raftq_types::{job::Attempt, text::last_lines, workflow::ChildOutcome};

/// Returns the last line that has visible text, without escape sequences. Control lines are skipped. A carriage return
/// also ends a line, because progress bars use it to overwrite their previous text.
pub fn summary_line(output: &str) -> Option<String> {
    last_lines(output).find_map(to_plain_text)
}

/// Returns the line that explains a failed attempt. This is the job's `error_line` and the attempt's `summary`.
pub fn attempt_error_line(attempt: &Attempt) -> Option<String> {
    attempt.fail_reason.as_ref().and_then(|_| attempt.error_lines().find_map(to_plain_text))
}

/// Returns the error line that a child had when its step received the outcome.
pub fn child_error_line(outcome: &ChildOutcome) -> Option<String> {
    summary_line(outcome.summary.as_deref().or(outcome.error.as_deref())?)
}

/// Joins the lines of a reported summary, and removes its escape sequences and control characters.
pub(crate) fn to_single_line(text: &str) -> Option<Box<str>> {
    let plain = strip_str(text).to_string();
    let parts: Vec<&str> = plain.split(char::is_control).map(str::trim).filter(|part| !part.is_empty()).collect();
    (!parts.is_empty()).then(|| parts.join(" ").into())
}

fn to_plain_text(line: &str) -> Option<String> {
    Some(strip_str(line).to_string().trim_end().to_owned()).filter(|line| !line.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_line_with_terminal_output_is_plain_text() {
        for (output, expected) in [
            ("reading\n\u{1b}[31mre\u{1b}[1mfused\u{1b}[0m by é \n\u{1b}[0m\n", Some("refused by é")),
            ("failed\n::raftq progress 0.5\n", Some("failed")),
            ("10%\r20%\rdisk full\r\n", Some("disk full")),
            ("\u{1b}]8;;file:///log\u{7}log\u{1b}]8;;\u{7}", Some("log")),
            ("\tat ::raftq log", Some("\tat ::raftq log")),
            ("::raftq log x\n \n", None),
        ] {
            assert_eq!(summary_line(output).as_deref(), expected, "{output:?}");
        }
    }
}
