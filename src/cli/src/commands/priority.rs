//! `raftq priority ID... --to PRIORITY`. The form `PRIORITY ID...` from early releases still works. Its arguments are
//! easy to swap, so the command reports what it changed.

use raftq_api::{Priority, PriorityRequest, parse_priority};

use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    job_changes::{self, JobAction, Operation, RequiredSelector},
    parse::units::IdRange,
    requests::lookup,
};

#[derive(Debug, clap::Args)]
#[command(override_usage = "raftq priority ID... --to PRIORITY")]
pub struct PriorityArgs {
    /// New priority, if --to is omitted
    #[arg(allow_hyphen_values = true, required_unless_present = "to", hide = true)]
    priority: Option<String>,
    /// New priority: an integer, or very-high, high, normal, low or very-low. Lower numbers run first
    #[arg(long, value_name = "PRIORITY", value_parser = parse_priority, allow_hyphen_values = true)]
    to: Option<Priority>,
    #[command(flatten)]
    select: RequiredSelector,
}

pub async fn run(context: &CliContext, args: PriorityArgs) -> CliResult {
    let (priority, jobs) = args.resolve().map_err(CliError::usage)?;
    lookup::check_selection(context, &jobs.selection).await?;

    let operation = Operation::Priority(PriorityRequest { priority });
    let action = JobAction::new(operation, "change the priority of", "priority --to high");
    let priority = priority.0;
    let action =
        action.with_message(format!("has priority {priority}")).with_change(format!("set priority {priority} on"));
    let exit = job_changes::apply(context, &jobs, &action).await?;

    let all_have_priority = exit == ExitKind::Ok && !action.was_already_finished();
    let ids = &jobs.selection.ids;
    if all_have_priority && !ids.is_empty() && !jobs.dry_run && !context.output.is_terminal() {
        // In a pipe, the printed rows do not contain the priority.
        context.output.note(&success_message(priority, ids));
    }
    Ok(exit)
}

impl PriorityArgs {
    /// Returns the priority and the jobs from either argument order.
    fn resolve(self) -> Result<(Priority, RequiredSelector), String> {
        let Self { priority: first, to, select: mut jobs } = self;
        match (to, first) {
            (Some(priority), first) => {
                let first: Option<IdRange> = first.map(|word| word.parse()).transpose()?;
                jobs.selection.ids.splice(..0, first);
                Ok((priority, jobs))
            }
            (None, first) => Ok((parse_priority(&first.unwrap_or_default())?, jobs)),
        }
    }
}

/// Describes the change, such as `job 5 has priority 6`.
fn success_message(priority: i64, jobs: &[IdRange]) -> String {
    match single_id(jobs) {
        Some(job) => format!("job {job} has priority {priority}"),
        None => {
            let named: Vec<String> = jobs.iter().map(ToString::to_string).collect();
            format!("jobs {} have priority {priority}", named.join(" "))
        }
    }
}

fn single_id(jobs: &[IdRange]) -> Option<u64> {
    let mut ids = jobs.iter().flat_map(|ids| ids.iter());
    ids.next().filter(|_| ids.next().is_none())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(clap::Parser)]
    struct TestCli {
        #[command(flatten)]
        args: PriorityArgs,
    }

    #[test]
    fn priority_names_parse_in_both_forms() {
        for (line, priority, ids) in [
            ("6 5", 6, "5"),
            ("6 5 8-9", 6, "5 8-9"),
            ("6 --to 5", 5, "6"),
            ("--to 5 6", 5, "6"),
            ("--to=-5 6 8-9", -5, "6 8-9"),
            ("6 7 --to high", -10, "6 7"),
            ("-5 6", -5, "6"),
            ("high 6 7", -10, "6 7"),
            ("6 --group night", 6, ""),
            ("--group night --to low", 10, ""),
        ] {
            let words = ["priority"].into_iter().chain(line.split(' '));
            let read = TestCli::try_parse_from(words).unwrap_or_else(|error| panic!("{line}: {error}")).args.resolve();
            let (read, jobs) = read.unwrap_or_else(|error| panic!("{line}: {error}"));
            let named: Vec<String> = jobs.selection.ids.iter().map(ToString::to_string).collect();
            assert_eq!(read.0, priority, "{line}");
            assert_eq!(named.join(" ").as_str(), ids, "{line}");
        }
    }
}
