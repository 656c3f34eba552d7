//! Reads a command's `env_file`. The file stays on the machine that runs the command, so its secrets never reach a log
//! or a backup. Error messages in this module never include the file's contents.

use std::{fs::File, io::Read};

use raftq_common::encoding;

use super::super::protocol::{CStringArray, ExitKind, StartRequest, failure_reason::FailureReason};

const BYTES_MAX: u64 = 1 << 20;

/// Adds the file's variables to the command's environment. This can block, so call it only from the forked child.
pub fn read(start: &mut StartRequest) -> Result<(), ExitKind> {
    let Some(file) = &start.env_file else { return Ok(()) };
    let path = start.cwd.join(&file.path);
    let refuse = |error: String| ExitKind::Refused {
        reason: FailureReason::EnvInvalid,
        error: format!("env_file {}: {error}", path.display()),
    };

    // A FIFO without a writer would occupy the job's slot forever.
    if !path.metadata().map_err(|error| refuse(error.to_string()))?.is_file() {
        return Err(refuse("not a regular file".into()));
    }

    let mut bytes = Vec::new();
    let read = File::open(&path).and_then(|file| file.take(BYTES_MAX + 1).read_to_end(&mut bytes));
    if read.map_err(|error| refuse(error.to_string()))? as u64 > BYTES_MAX {
        return Err(refuse(format!("over {BYTES_MAX} bytes")));
    }

    // The decoder's message would quote a byte of the file.
    let text = encoding::decode_text(&bytes).map_err(|_| refuse("not valid UTF-8".into()))?;
    let variables = parse_variables(&text).map_err(refuse)?;
    let new: Vec<(&str, String)> =
        variables.into_iter().filter(|(name, _)| !file.above.iter().any(|above| above == name)).collect();
    if let Some((_, path)) = new.iter().rfind(|(name, _)| *name == "PATH") {
        start.path.clone_from(path);
    }

    let mut env = CStringArray::default();
    let is_replaced = |variable: &&str| {
        let name = variable.split('=').next().unwrap_or_default();
        new.iter().any(|(replaced, _)| *replaced == name)
    };
    start.env.iter().filter(|variable| !is_replaced(variable)).for_each(|variable| env.push(&[variable]));
    new.iter().for_each(|(name, value)| env.push(&[name, "=", value]));
    start.env = env;
    Ok(())
}

/// Parses lines like `NAME=value # comment`, `NAME="two words"` and `export NAME=value`. If a name occurs twice, the
/// last value wins.
///
/// The dotenv libraries always expand `$NAME`, which would silently shorten a password.
fn parse_variables(text: &str) -> Result<Vec<(&str, String)>, String> {
    let mut variables: Vec<(&str, String)> = Vec::new();
    let mut lines = (1_u64..).zip(text.lines().flat_map(|line| line.split('\r')));
    while let Some((number, line)) = lines.next() {
        let line = line.trim_start();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }

        let line = line.strip_prefix("export ").unwrap_or(line);
        let (name, value) = line.split_once('=').unwrap_or_default();
        let name = name.trim();
        if name.is_empty() || name.contains(char::is_whitespace) || name.contains('\0') {
            return Err(format!("line {number} is not NAME=VALUE"));
        }
        let value = parse_value(value, lines.by_ref().map(|(_, line)| line)).ok_or_else(|| {
            format!("line {number} has an unclosed quote or text after the closing one; put the whole value in quotes")
        })?;
        if value.contains('\0') {
            return Err(format!("line {number} has a NUL character"));
        }

        variables.retain(|(other, _)| *other != name);
        variables.push((name, value));
    }
    Ok(variables)
}

/// A value in quotes can continue on the following lines.
fn parse_value<'a>(text: &'a str, mut following: impl Iterator<Item = &'a str>) -> Option<String> {
    let mut chars = text.trim_start().chars();
    let Some(quote @ ('"' | '\'')) = chars.next() else { return Some(without_comment(text).to_owned()) };

    let mut value = String::new();
    loop {
        let Some(next) = chars.next() else {
            chars = following.next()?.chars();
            value.push('\n');
            continue;
        };
        match next {
            char if char == quote => return without_comment(chars.as_str()).is_empty().then_some(value),
            '\\' if quote == '"' && chars.as_str().starts_with(['"', '\\', '$', '`']) => value.extend(chars.next()),
            char => value.push(char),
        }
    }
}

/// As in a shell, `#` starts a comment only after whitespace.
fn without_comment(text: &str) -> &str {
    let comment = text.match_indices('#').find(|(at, _)| text[..*at].ends_with([' ', '\t']));
    text[..comment.map_or(text.len(), |(at, _)| at)].trim()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_parse_in_common_formats() {
        let text = "# a comment\r\nA=1\r\n\n export B = \"two words\"\nC='x=y'\rD=\nA=it's\n";
        let expected = [("B", "two words"), ("C", "x=y"), ("D", ""), ("A", "it's")];
        assert_eq!(parse_variables(text).unwrap(), expected.map(|(name, value)| (name, value.to_owned())));
    }

    #[test]
    fn parse_comments_and_escapes_as_a_shell_does() {
        for (text, expected) in [
            ("prod # live", "prod"),
            (" # unset", ""),
            ("#a#b$c", "#a#b$c"),
            (r#""a #b" # note"#, "a #b"),
            (r#""{\"a\": 1}""#, r#"{"a": 1}"#),
            (r#""a\\b\n""#, r"a\b\n"),
            (r"'a\\b\'", r"a\\b\"),
        ] {
            assert_eq!(parse_value(text, std::iter::empty()).as_deref(), Some(expected), "{text}");
        }
    }

    #[test]
    fn parse_quoted_value_of_several_lines_keeps_them() {
        let variables = parse_variables("KEY=\"BEGIN \r\n# a=b\r\n\r\nEND\"\r\nB=1 \r\n").unwrap();
        assert_eq!(variables, [("KEY", "BEGIN \n# a=b\n\nEND".to_owned()), ("B", "1".to_owned())]);
    }

    #[test]
    fn parse_malformed_line_fails_without_quoting_it() {
        for wrong in ["A=1\nsecret", "=secret", "A B=secret", "A=\"secret", "A='a'secret"] {
            let error = parse_variables(wrong).unwrap_err();
            assert!(error.starts_with("line "), "{error}");
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
