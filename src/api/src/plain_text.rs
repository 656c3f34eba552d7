//! Reduces a command's output to plain text for summaries and search. The output itself is served unchanged.

use anstream::adapter::strip_str;
use raftq_types::job::Attempt;

/// The prefix of the lines with which a command reports to its worker.
const CONTROL_LINE_PREFIX: &str = "::raftq ";

/// Returns the last line that has visible text, without escape sequences. Control lines are skipped. A carriage return
/// also ends a line, because progress bars use it to overwrite their previous text.
pub fn summary_line(output: &str) -> Option<String> {
    let lines = output.rsplit(['\n', '\r']).filter(|line| !line.starts_with(CONTROL_LINE_PREFIX));
    lines.map(|line| strip_str(line).to_string().trim_end().to_owned()).find(|line| !line.is_empty())
}

/// Returns the line that explains a failed attempt. This is the field `error_line`.
pub fn attempt_error_line(attempt: &Attempt) -> Option<String> {
    attempt.fail_reason.as_ref().and_then(|_| attempt.error_texts().find_map(summary_line))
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
