//! `raftq logs`: prints all or part of a job's output.

use regex::bytes::{Regex, RegexBuilder};

use crate::{
    context::CliContext,
    error::CliResult,
    job_output::{self, OutputFilter},
    parse::selector::Members,
    parse::selector::SelectorArgs,
    requests::batches,
    requests::output_reader::StreamName,
};

#[derive(Debug, clap::Args)]
#[command(
    mut_arg("ids", |ids| ids.required_unless_present_any(SelectorArgs::PROPERTIES)),
    mut_arg("name", |name| name.short(None))
)]
pub struct LogsArgs {
    #[command(flatten)]
    select: SelectorArgs,
    /// Keep printing output until the job finishes, like `raftq watch`. With several jobs, print each job's output when
    /// the job finishes
    #[arg(long, short)]
    follow: bool,
    /// Print only the last N lines of each stream [default: all lines]
    #[arg(long, short = 'n', value_name = "N")]
    tail: Option<u64>,
    /// Print only the first N lines of each stream [default: all lines]
    #[arg(long, value_name = "N", conflicts_with_all = ["tail", "follow"])]
    head: Option<u64>,
    /// Print only lines that match this regular expression [default: all lines]
    #[arg(long, value_name = "PATTERN", value_parser = parse_pattern, allow_hyphen_values = true)]
    grep: Option<Regex>,
    /// Print the output of this attempt. `raftq show` lists the attempts [default: the latest attempt]
    #[arg(long, value_name = "N")]
    attempt: Option<u64>,
    /// Print the output of this op, counting from 0 [default: the op that ran last]
    #[arg(long, value_name = "N")]
    op: Option<u64>,
    /// Print only the command's standard output
    #[arg(long, conflicts_with = "stderr")]
    stdout: bool,
    /// Print only the command's standard error, on standard output
    #[arg(long)]
    stderr: bool,
}

/// Compiles a pattern. An invalid regular expression is matched literally.
fn parse_pattern(text: &str) -> Result<Regex, String> {
    RegexBuilder::new(text).build().or_else(|_| Regex::new(&regex::escape(text))).map_err(|error| error.to_string())
}

impl LogsArgs {
    fn output_filter(&self) -> OutputFilter {
        let name = match (self.stdout, self.stderr) {
            (true, _) => Some(StreamName::Stdout),
            (_, true) => Some(StreamName::Stderr),
            (false, false) => None,
        };
        OutputFilter { op: self.op, attempt: self.attempt, name, pattern: self.grep.clone(), tail: self.tail }
    }
}

pub async fn run(context: &CliContext, args: LogsArgs) -> CliResult {
    if args.follow {
        return follow(context, args).await;
    }
    let selection = batches::with_members(context, &args.select, Members::Current).await?;
    job_output::print_selection(context, &selection, &args.output_filter(), args.head).await
}

/// `raftq logs -f` and `raftq tail`.
pub async fn follow(context: &CliContext, args: LogsArgs) -> CliResult {
    let selection = batches::with_members(context, &args.select, Members::Current).await?;
    job_output::follow_selection(context, &selection, &args.output_filter()).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_regex_is_matched_literally() {
        assert!(parse_pattern("foo(").expect("taken").is_match(b"a foo( b"));
        assert!(parse_pattern("a|b").expect("taken").is_match(b"b"));
    }
}
