//! Asks a person before a command changes many jobs at once.
//!
//! A script is never asked, because nobody would answer. Its processes run in the group of the shell that runs the
//! script. A command that a person typed leads a group of its own, and has a terminal to ask at.

use std::io::{self, BufRead, IsTerminal, Write};

use super::format::{count, harmless};
use crate::{context::Context, error::Failure};

/// Ids and ranges that name more jobs than this are asked about. Those who name a few by id know what they name.
pub const NAMED_MAX: usize = 10;

pub fn is_typed() -> bool {
    let leads = nix::unistd::getpgrp() == nix::unistd::getpid();
    leads && io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Asks `cancel 230 jobs? [y/N]`. Without a yes, says that nothing was done.
pub fn agrees(context: &Context, what: &str, jobs: u64) -> Result<bool, Failure> {
    agrees_to(context, &format!("{} {}", harmless(what), count(jobs, "job")))
}

/// Asks `WHAT? [y/N]`, in the same way.
pub fn agrees_to(context: &Context, what: &str) -> Result<bool, Failure> {
    write!(io::stderr(), "{what}? [y/N] ")?;
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer)?;
    if !answer.ends_with('\n') {
        // Ctrl-D leaves the cursor behind the question.
        writeln!(io::stderr())?;
    }
    let agrees = is_yes(&answer);
    if !agrees {
        context.output.note("nothing was changed");
    }
    Ok(agrees)
}

fn is_yes(answer: &str) -> bool {
    matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_yes_is_yes() {
        assert!(["y\n", "Yes\n", " y "].into_iter().all(is_yes));
        assert!(["", "\n", "n\n", "yeah\n", "17\n"].into_iter().all(|answer| !is_yes(answer)));
    }
}
