//! Checks `--since` and `--until` together, because each is resolved alone.

use std::{ffi::OsString, os::unix::ffi::OsStrExt};

use clap::{CommandFactory, error::ErrorKind};
use raftq_calendar::Direction;

use super::units;
use crate::Cli;

/// Rejects an end such as `18:00` or `friday` whose latest occurrence is before the start. An explicit end may be
/// earlier: `--since 1h --until 7d` selects old jobs that were still unfinished an hour ago.
pub fn check(words: &[OsString]) -> Result<(), clap::Error> {
    if !words.iter().any(|word| word.as_bytes().starts_with(b"--until")) {
        return Ok(());
    }
    let Some(text) = end_before_start(words) else { return Ok(()) };
    let now = units::reference_time();
    if now.is_universal(&text) || now.parse_span(&text, Direction::Past) == now.parse_span(&text, Direction::Future) {
        return Ok(());
    }
    let message = format!(
        "invalid --until '{text}': its latest occurrence is before --since; add the date, as in 'today 18:00', or omit \
         --until\n"
    );
    Err(clap::Error::raw(ErrorKind::ArgumentConflict, message))
}

/// Returns `--until` as it was typed.
fn end_before_start(words: &[OsString]) -> Option<String> {
    let root = Cli::command().try_get_matches_from(words).ok()?;
    let mut matches = &root;
    while let Some((_, inner)) = matches.subcommand() {
        matches = inner;
    }
    let since = *matches.try_get_one::<u64>("since").ok()??;
    let until = *matches.try_get_one::<u64>("until").ok()??;
    let text = matches.try_get_raw("until").ok()??.next()?;
    (until < since).then(|| text.to_string_lossy().into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<(), String> {
        let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        crate::parse_words(&words).map(drop).map_err(|error| error.to_string())
    }

    #[test]
    fn parse_period_with_ambiguous_end_before_start_fails() {
        for line in ["raftq list --since 2999-01-01 --until 18:00", "raftq retry --until=18:00 --since 2999-01-01"] {
            assert!(parse(line).is_err_and(|message| message.contains("before --since")), "{line}");
        }
        for period in ["--since 7d --until 18:00", "--since 1h --until 7d", "--until 18:00"] {
            assert_eq!(parse(&format!("raftq list {period}")), Ok(()), "{period}");
        }
    }
}
