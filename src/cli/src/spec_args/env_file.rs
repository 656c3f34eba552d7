//! Warns about lines of an `--env-file` that a worker reads differently than a shell would.
//!
//! The worker's rules cannot change, because a value such as a password can contain ` #`. The file holds secrets, so
//! warnings contain only line numbers.

use std::path::Path;

use raftq_common::small_file;

/// Checks the local copy of the file, if there is one. The worker's machine may be the only one that has the file.
pub fn warnings(file: &str, cwd: Option<&str>) -> Vec<String> {
    let path = Path::new(cwd.unwrap_or(".")).join(file);
    // Opening a FIFO would block.
    let text = path.is_file().then(|| small_file::read_to_string(&path).ok()).flatten();
    text.map(|text| text_warnings(file, &text)).unwrap_or_default()
}

fn text_warnings(file: &str, text: &str) -> Vec<String> {
    let lines = text.lines().flat_map(|line| line.split('\r')).map(str::trim);
    let commented = (1_u64..).zip(lines).filter(|(_, line)| has_trailing_comment(line));
    let warning = |(number, _)| {
        format!(
            "line {number} of {file}: the text after `#` is part of the value; move a comment to its own line, or \
             quote the value"
        )
    };
    commented.map(warning).collect()
}

fn has_trailing_comment(line: &str) -> bool {
    let Some((_, value)) = line.split_once('=').filter(|_| !line.starts_with('#')) else { return false };
    let is_quoted = ['"', '\''].into_iter().any(|quote| value.trim().starts_with(quote) && value.ends_with(quote));
    !is_quoted && (value.contains(" #") || value.contains("\t#"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_env_file_reports_misread_lines_without_their_values() {
        for (text, expected) in [
            ("# a = b # c\r\nA=x#secret\r\nB=\"a #secret\"\r\n", None),
            ("A=1\nB=secret  # why\n", Some("line 2 of")),
            ("A='secret' # why", Some("line 1 of")),
            ("A=1\rB=secret # why\r", Some("line 2 of")),
        ] {
            let warnings = text_warnings("app.env", text).concat();
            assert!(expected.map_or(warnings.is_empty(), |part| warnings.contains(part)), "{text:?}: {warnings}");
            assert!(!warnings.contains("secret"), "{warnings}");
        }
    }
}
