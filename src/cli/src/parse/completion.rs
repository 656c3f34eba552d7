//! Shell completion. The shell calls raftq with [`VARIABLE`] set, and raftq queries the cluster for IDs and names.

use std::{io::Write, time::Duration};

use clap::{CommandFactory, Parser};
use clap_complete::{
    CompleteEnv, Shell,
    engine::{ArgValueCandidates, CompletionCandidate},
    env::Shells,
};
use raftq_api::{
    Field, ScheduleDueView, ScheduleListResponse,
    endpoints::{JobListQuery, ListQueues, ListSchedules, ListWorkers},
};

use crate::{
    Cli,
    context::CliContext,
    error::CliError,
    output::{Console, job_text, vocabulary::state_label},
    requests::job_json::JobJson,
};

const VARIABLE: &str = "RAFTQ_COMPLETE";
const NAME: &str = "raftq";
/// The timeout is short because the user is waiting after pressing Tab.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(800);
/// The number of most recent jobs to offer.
const JOB_CANDIDATES_MAX: usize = 30;
/// zsh loads the script during the first completion and expects candidates from that same call.
const ZSH_AUTOLOAD_SUFFIX: &str = "[ \"$funcstack[1]\" = _raftq ] && _clap_dynamic_completer_raftq \"$@\"\n";

/// Prints completions and exits if a shell requested them.
pub fn complete_if_requested() {
    CompleteEnv::with_factory(|| with_completers(Cli::command())).var(VARIABLE).complete();
}

/// The script that a shell loads.
pub fn script(shell: Shell) -> Result<Vec<u8>, CliError> {
    let mut script = Vec::new();
    let shells = Shells::builtins();
    let completer = shells.completer(&shell.to_string()).expect("all shells of this type are built in");
    completer.write_registration(VARIABLE, NAME, NAME, NAME, &mut script)?;
    if shell == Shell::Zsh {
        script.write_all(ZSH_AUTOLOAD_SUFFIX.as_bytes())?;
    }
    Ok(script)
}

/// Attaches completers that fetch each argument's candidates from the cluster.
fn with_completers(command: clap::Command) -> clap::Command {
    let of_schedules = command.get_name() == "schedule";
    let command = command.mut_args(|arg| match arg.get_id().as_str() {
        "ids" => arg.add(ArgValueCandidates::new(job_candidates)),
        "queue" => arg.add(ArgValueCandidates::new(queue_candidates)),
        "worker" => arg.add(ArgValueCandidates::new(worker_candidates)),
        _ => arg,
    });
    command.mut_subcommands(|command| {
        if !of_schedules {
            return with_completers(command);
        }
        command.mut_args(|arg| match arg.get_id().as_str() {
            "name" => arg.add(ArgValueCandidates::new(schedule_candidates)),
            _ => arg,
        })
    })
}

fn queue_candidates() -> Vec<CompletionCandidate> {
    let list = fetch(async |context| context.request(ListQueues).send().await).unwrap_or_default();
    list.queues.iter().map(|queue| CompletionCandidate::new(&*queue.name)).collect()
}

fn worker_candidates() -> Vec<CompletionCandidate> {
    let list = fetch(async |context| context.request(ListWorkers).send().await).unwrap_or_default();
    list.workers.into_iter().map(|worker| CompletionCandidate::new(worker.id)).collect()
}

fn schedule_candidates() -> Vec<CompletionCandidate> {
    let list: ScheduleListResponse<ScheduleDueView> =
        fetch(async |context| context.request(ListSchedules).send_as().await).unwrap_or_default();
    list.schedules.into_iter().map(|schedule| CompletionCandidate::new(schedule.name)).collect()
}

/// The newest jobs, each with its state and command.
fn job_candidates() -> Vec<CompletionCandidate> {
    let query = JobListQuery {
        order: Some("newest".to_owned()),
        limit: Some(JOB_CANDIDATES_MAX),
        fields: Some(Field::join(&[Field::Id, Field::State, Field::Title])),
        ..JobListQuery::default()
    };
    let Some(page) = fetch(async |context| context.read_job_page(&query).await) else { return Vec::new() };
    let offer = |job: &JobJson| {
        let description = format!("{} {}", state_label(job.state()), job_text::title(job));
        CompletionCandidate::new(job.id().to_string()).help(Some(description.into()))
    };
    page.jobs.iter().map(offer).collect()
}

/// Queries the cluster. Returns `None` if no node responds in time.
fn fetch<T>(read: impl AsyncFnOnce(&CliContext) -> Result<T, CliError>) -> Option<T> {
    let cli = Cli::try_parse_from([NAME, "list"]).expect("a test parses it");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let context = CliContext::new(&cli.global_args, Console::detect(true));
    let (Ok(runtime), Ok(context)) = (runtime, context) else { return None };
    let answer = async { tokio::time::timeout(REQUEST_TIMEOUT, read(&context)).await };
    runtime.block_on(answer).ok().and_then(Result::ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_shell_gets_a_script_that_calls_raftq() {
        for shell in [Shell::Bash, Shell::Elvish, Shell::Fish, Shell::PowerShell, Shell::Zsh] {
            let script = String::from_utf8(script(shell).expect("it is written to memory")).unwrap();
            assert!(script.contains(VARIABLE), "{shell}: {script}");
            assert!(script.contains(NAME), "{shell}: {script}");
        }
        assert!(Cli::try_parse_from([NAME, "list"]).is_ok());
    }

    #[test]
    fn id_and_name_completion_queries_the_cluster() {
        let command = with_completers(Cli::command());
        let asks = |path: &[&str], id: &str| {
            let command = path.iter().fold(&command, |command, name| command.find_subcommand(name).unwrap());
            let argument = command.get_arguments().find(|argument| argument.get_id() == id).unwrap();
            argument.get::<ArgValueCandidates>().is_some()
        };
        assert!(asks(&["show"], "ids"));
        assert!(asks(&["submit"], "queue"));
        assert!(asks(&["schedule", "pause"], "name"));
        assert!(!asks(&["submit"], "name"), "a new job may have any name");
    }
}
