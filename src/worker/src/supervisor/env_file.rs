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
    let new: Vec<(&str, &str)> =
        variables.into_iter().filter(|(name, _)| !file.above.iter().any(|above| above == name)).collect();
    if let Some((_, path)) = new.iter().rfind(|(name, _)| *name == "PATH") {
        start.path = (*path).to_owned();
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

/// Parses lines like `NAME=value`, `NAME="two words"` and `export NAME=value`, without expanding anything. If a name
/// occurs twice, the last value wins.
fn parse_variables(text: &str) -> Result<Vec<(&str, &str)>, String> {
    let mut variables: Vec<(&str, &str)> = Vec::new();
    for (number, line) in text.lines().flat_map(|line| line.split('\r')).enumerate() {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }

        let line = line.strip_prefix("export ").unwrap_or(line);
        let (name, value) = line.split_once('=').ok_or_else(|| format!("line {} is not NAME=VALUE", number + 1))?;
        let name = name.trim();
        if name.is_empty() || name.contains(char::is_whitespace) || line.contains('\0') {
            return Err(format!("line {} is not NAME=VALUE", number + 1));
        }

        // The last definition of a name wins.
        variables.retain(|(other, _)| *other != name);
        variables.push((name, unquote(value.trim())));
    }
    Ok(variables)
}

fn unquote(value: &str) -> &str {
    let unquote = |quote: char| value.strip_prefix(quote)?.strip_suffix(quote);
    unquote('"').or_else(|| unquote('\'')).unwrap_or(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_parse_in_common_formats() {
        let text = "# a comment\r\nA=1\r\n\n export B = \"two words\"\nC='x=y'\rD=\nA=it's\nE=\"\n";
        let expected = [("B", "two words"), ("C", "x=y"), ("D", ""), ("A", "it's"), ("E", "\"")];
        assert_eq!(parse_variables(text).unwrap(), expected);
        for wrong in ["A=1\nsecret", "=secret", "A B=secret"] {
            let error = parse_variables(wrong).unwrap_err();
            assert!(error.ends_with("is not NAME=VALUE"), "{error}");
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
