//! Prompts for confirmation before a command changes many jobs.
//!
//! Scripts are never prompted. A script's commands run in the process group of the script's shell, whereas an
//! interactive command is a process group leader and has a terminal.

use std::io::{self, BufRead, IsTerminal, Write};

use super::format::{pluralize, sanitize};
use crate::{context::CliContext, error::CliError};

/// Specifying more job IDs than this triggers a prompt. A user who lists only a few IDs knows which jobs they are.
pub const UNCONFIRMED_IDS_MAX: usize = 10;

pub fn is_interactive() -> bool {
    let leads = nix::unistd::getpgrp() == nix::unistd::getpid();
    leads && io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Prompts with `cancel 230 jobs? [y/N]`. If the user declines, reports that nothing was changed.
pub fn confirm_jobs(context: &CliContext, action: &str, jobs: u64) -> Result<bool, CliError> {
    confirm_prompt(context, &format!("{} {}", sanitize(action), pluralize(jobs, "job")))
}

/// Like [`confirm_jobs`], but prompts with `QUESTION? [y/N]`.
pub fn confirm_prompt(context: &CliContext, question: &str) -> Result<bool, CliError> {
    write!(io::stderr(), "{question}? [y/N] ")?;
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer)?;
    if !answer.ends_with('\n') {
        // Ctrl-D leaves the cursor on the prompt line.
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
    fn confirm_accepts_only_yes() {
        assert!(["y\n", "Yes\n", " y "].into_iter().all(is_yes));
        assert!(["", "\n", "n\n", "yeah\n", "17\n"].into_iter().all(|answer| !is_yes(answer)));
    }
}
