//! The command-line interface.
//!
//! Each group of commands has its own module in `commands`. A command reads its flags, sends requests through
//! [`raftq_client`], and prints through [`output::Console`]. A command returns a [`error::ExitKind`] (0 ok, 1 the job
//! or some IDs failed, 2 usage, 3 unreachable or no leader, 4 rejected, 5 outcome unknown, 6 timeout) or a
//! [`error::CliError`]. A failure is printed to standard error as one sentence, or with `--json` as an API error
//! object.
//!
//! The commands share `parse` for arguments and input, `requests` for API calls, and `output` for printing. `loadgen`
//! generates the load for `raftq bench` and `raftq drill`.

mod commands;
mod context;
mod error;
pub mod loadgen;
mod output;
mod parse;
mod requests;
#[cfg(test)]
mod tests;

use std::{ffi::OsString, io, os::unix::ffi::OsStrExt, path::PathBuf, process::ExitCode, time::Duration};

use clap::{Parser, Subcommand};
use raftq_api::ErrorBody;

use self::{
    commands::{
        beanstalkd, bench, certs, cluster, drain, generated, inspect, list, logs, modify, node, pool, priority, queues,
        rerun, runners, schedule, show, stats, status, submit, token, wait, watch, worker,
    },
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::{ColorWhen, Console},
    parse::{completion, implicit_separator, suggestions, units},
    requests::{cluster_id_check, token_expiry, token_source},
};

#[derive(Debug, Parser)]
#[command(
    name = "raftq",
    version,
    about = "A job queue that survives the death of its own leader",
    max_term_width = 110,
    disable_help_subcommand = false,
    after_help = "Exit codes: 0 ok, 1 the job or some of the ids failed, 2 usage, 3 unreachable or no leader, 4 refused (drained, \
                  full), 5 outcome unknown, 6 time-out.\n\
                  `submit --wait`, `submit --follow` and `watch` of a job of one command end as that command ended: with its exit \
                  code, with 128 + the signal that it died of (137: killed), or with 124 if it was stopped at its time limit. So 1 \
                  to 6 may be the command's own; the last line on standard error says what it was.\n\n\
                  With --json, lines on standard error are JSON too: {\"note\": text}, and at last, of a command that fails, \
                  {\"error\": {\"code\", \"message\", \"details\"}} as the API has it.\n\n\
                  A job's command sees RAFTQ_SERVER, RAFTQ_JOB_ID, RAFTQ_OP, RAFTQ_ATTEMPT, RAFTQ_LEASE; reads the results of \
                  earlier ops (RAFTQ_RESULTS_FILE) and the checkpoint of the attempt before (RAFTQ_CHECKPOINT_FILE); and may \
                  write a result (RAFTQ_RESULT_FILE), jobs to submit (RAFTQ_JOBS_FILE) and a checkpoint."
)]
struct Cli {
    #[command(flatten)]
    common: GlobalArgs,
    #[command(subcommand)]
    command: Command,
}

/// Flags that every command has.
#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Every command")]
struct GlobalArgs {
    /// Nodes to ask, separated by commas. Any one of them is enough
    #[arg(
        long,
        global = true,
        env = "RAFTQ_SERVER",
        hide_env_values = true,
        value_name = "HOST:PORT,...",
        default_value = "127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403",
        value_delimiter = ','
    )]
    server: Vec<String>,
    /// Speak TLS, and trust nodes whose certificates are signed by a CA in this file (api-ca.pem) [default: the
    /// system's CAs, for servers named with https://]
    #[arg(long, global = true, env = "RAFTQ_CA", hide_env_values = true, value_name = "FILE", value_parser = units::parse_path())]
    ca: Option<PathBuf>,
    /// Show the token in this file to the nodes [default: that of RAFTQ_TOKEN or of `raftq login`]
    #[arg(
        long,
        global = true,
        env = "RAFTQ_TOKEN_FILE",
        hide_env_values = true,
        value_name = "FILE",
        value_parser = units::parse_path()
    )]
    token_file: Option<PathBuf>,
    /// Print JSON instead of a table, and errors as JSON on standard error
    #[arg(long, global = true)]
    json: bool,
    /// Give up after this long (90, 90s, 5m, 6h, 2d); commands that wait for jobs have no limit by default [default:
    /// 10s]
    #[arg(long, global = true, value_name = "TIME", value_parser = units::parse_timeout, hide_default_value = true)]
    timeout: Option<Duration>,
    /// Read what the asked node knows, without asking the leader
    #[arg(long, global = true)]
    local: bool,
    /// Use colours. `auto`: on a terminal, unless NO_COLOR is set
    #[arg(long, global = true, value_name = "WHEN", value_enum, default_value_t = ColorWhen::Auto)]
    color: ColorWhen,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a node of the cluster
    #[command(
        after_help = "Examples:\n  raftq node\n  raftq node --id 2\n  raftq node --config cluster-config/node1.toml --init-if-new"
    )]
    Node(Box<node::NodeArgs>),
    /// Show on one screen whether all is well
    #[command(after_help = "Examples:\n  raftq status\n  raftq status --watch")]
    Status(status::StatusArgs),
    /// Submit one job or many
    #[command(alias = "add")]
    Submit(Box<submit::SubmitArgs>),
    /// List jobs
    #[command(
        aliases = ["ps", "ls"],
        after_help = list::help_notes()
    )]
    List(list::ListArgs),
    /// Show jobs in full
    #[command(
        alias = "info",
        after_help = "Examples:\n  raftq show 17\n  raftq show 17 --output\n  raftq show 17-19 --json"
    )]
    Show(show::ShowArgs),
    /// Wait until jobs have ended
    #[command(
        after_help = "Ends with 0 if all jobs succeeded, and with 1 if one failed, was canceled or was set aside. It waits for all of them: \
                      one that has failed counts as ended, though `raftq retry` may run it again.\n\n\
                      Examples:\n  raftq wait 17 && echo done\n  raftq wait 17-99 --timeout 10m\n  raftq wait --group nightly"
    )]
    Wait(wait::WaitArgs),
    /// Follow a job's log and output until it has ended
    #[command(
        after_help = "Ends as the job's command ended: with its exit code, with 128 + the signal that it died of, or with 124 for its \
                      time limit. A code from 1 to 6 may also be raftq's own (3: no node answers, or none leads); the last line on \
                      standard error says which it is.\n\n\
                      Examples:\n  raftq watch 17"
    )]
    Watch(watch::WatchArgs),
    /// Cancel jobs
    #[command(
        after_help = "Examples:\n  raftq cancel 17\n  raftq cancel 17 --kill\n  raftq cancel --status queued --queue etl --reason 'wrong day'"
    )]
    Cancel(modify::CancelArgs),
    /// Queue failed, canceled, delayed or set-aside jobs again
    #[command(
        visible_alias = "retry",
        alias = "requeue",
        after_help = "Examples:\n  raftq retry 17\n  raftq retry --status failed --group nightly"
    )]
    Kick(modify::KickArgs),
    /// Run jobs again as new ones, also those that succeeded
    #[command(after_help = "Examples:\n  raftq rerun 17")]
    Rerun(rerun::RerunArgs),
    /// Set jobs aside until they are kicked
    #[command(after_help = "Examples:\n  raftq bury 17 --reason 'not before Monday'")]
    Bury(modify::BuryArgs),
    /// Change fields of jobs that do not run
    #[command(
        after_help = "Examples:\n  raftq edit 17 --set cwd=/srv/etl --set retries=3\n  raftq edit 17 --if-version 4711 --set queue=slow"
    )]
    Edit(modify::EditArgs),
    /// Delete jobs for good
    #[command(
        aliases = ["rm", "remove"],
        after_help = "Examples:\n  raftq delete 17\n  raftq delete --status canceled --queue etl --dry-run")]
    Delete(modify::DeleteArgs),
    /// Change the priority of jobs
    #[command(after_help = "Examples:\n  raftq priority 17 20-29 --to high\n  raftq priority --group nightly --to -5")]
    Priority(priority::PriorityArgs),
    /// Hide ended jobs from the default listing
    #[command(after_help = "Examples:\n  raftq archive 17-99")]
    Archive(modify::ArchiveArgs),
    /// Archive all jobs that ended longer ago than a given time
    #[command(after_help = "Examples:\n  raftq autoarchive 6h\n  raftq autoarchive all")]
    Autoarchive(modify::AutoarchiveArgs),
    /// Refuse or accept new submissions
    #[command(
        after_help = "Examples:\n  raftq drain on --reason 'maintenance until noon'\n  raftq drain on --wait --timeout 1h\n  raftq drain off"
    )]
    Drain(drain::DrainArgs),
    /// Show queues, with their live jobs by status and totals of ended jobs
    #[command(after_help = "Examples:\n  raftq queues\n  raftq queues --forget etl")]
    Queues(queues::QueuesArgs),
    /// Stop workers from claiming jobs of one queue, or of all
    #[command(after_help = "Examples:\n  raftq pause etl --wait\n  raftq pause etl --for 10m\n  raftq pause --all")]
    Pause(queues::PauseArgs),
    /// Let workers claim a queue's jobs again
    #[command(after_help = "Examples:\n  raftq resume etl")]
    Resume(queues::ResumeArgs),
    /// Limit how many jobs of a limit group may run at once
    #[command(after_help = "Examples:\n  raftq limit db 2\n  raftq limit db --remove\n  raftq limit")]
    Limit(queues::LimitArgs),
    /// Show or change the cluster's limits, and when jobs are archived and deleted
    #[command(after_help = "Examples:\n  raftq policy\n  raftq policy --archive-after 2d --delete-after never")]
    Policy(queues::PolicyArgs),
    /// Show or change the worker pool of the leader
    #[command(after_help = "Examples:\n  raftq pool status\n  raftq pool resize 8")]
    Pool(pool::PoolArgs),
    /// Define jobs that are submitted regularly, by cron expression or interval
    #[command(
        after_help = "Examples:\n  raftq schedule add nightly --cron '30 2 * * *' --time-zone Europe/Berlin -- ./extract\n  raftq schedule add poll --every 5m --overlap skip -- ./poll\n  raftq schedule list\n  raftq schedule show nightly\n  raftq schedule pause nightly\n  raftq schedule resume nightly\n  raftq schedule run nightly\n  raftq schedule remove nightly"
    )]
    Schedule(schedule::ScheduleArgs),
    /// Form, inspect and change the cluster
    #[command(
        after_help = "Examples:\n  raftq cluster status\n  raftq cluster transfer 2\n  raftq cluster replace 3 4 --api 10.0.0.4:7401 --peer 10.0.0.4:7501\n  raftq cluster backup --out queue.raftq\n  raftq cluster verify queue.raftq\n  raftq cluster restore queue.raftq"
    )]
    Cluster(cluster::ClusterArgs),
    /// Make and show the certificates of a cluster
    #[command(
        after_help = "Examples:\n  raftq certs init ca --name prod\n  raftq certs node 1 --ca ca --host n1.example.org --out node1\n  raftq certs show node1"
    )]
    Certs(certs::CertsArgs),
    /// Make, list and revoke tokens, which say who may do what
    #[command(
        after_help = "Examples:\n  raftq token create ops --role admin\n  raftq token list\n  raftq token revoke k3f9x2ab"
    )]
    Token(token::TokenArgs),
    /// Show or change whether the cluster requires tokens, and who would be refused
    #[command(after_help = "Examples:\n  raftq auth\n  raftq auth observe\n  raftq auth require")]
    Auth(token::AuthArgs),
    /// Keep a token for later commands. It is read from standard input
    #[command(after_help = "Examples:\n  raftq login")]
    Login,
    /// Show why a job is not running
    #[command(after_help = "Examples:\n  raftq why 17")]
    Why(inspect::WhyArgs),
    /// Show totals, rates, estimates and learned needs
    #[command(
        after_help = "Examples:\n  raftq stats\n  raftq stats --history\n  raftq stats --history day\n  raftq stats --forget assembly"
    )]
    Stats(stats::StatsArgs),
    /// Show workers
    #[command(after_help = "Examples:\n  raftq workers\n  raftq workers --forget builder-7")]
    Workers(inspect::WorkersArgs),
    /// Follow events of jobs
    #[command(after_help = "Examples:\n  raftq events\n  raftq events --kind finished --json")]
    Events(inspect::EventsArgs),
    /// Serve clients of beanstalkd
    #[command(after_help = beanstalkd::NOTES)]
    Beanstalkd(beanstalkd::BeanstalkdArgs),
    /// Run jobs on this machine
    #[command(
        after_help = "Examples:\n  raftq worker --queue etl --slots 4 --ram 8G\n  raftq worker -q etl --max-time 2h --exit-when-idle"
    )]
    Worker(worker::WorkerArgs),
    /// Start workers through a batch system, as many as there is work for
    #[command(
        after_help = "Examples:\n  raftq runners --via slurm --queue etl --max 200\n  raftq runners --via slurm -q etl --partition short,long -- --account=lab\n  raftq runners --via local"
    )]
    Runners(runners::RunnersArgs),
    /// Disturb the leader under load, and count what was lost
    #[command(
        after_help = "Examples:\n  raftq drill --rounds 5\n  raftq drill --do 'scripts/cluster kill-leader' --restore 'scripts/cluster up'"
    )]
    Drill(bench::drill::DrillArgs),
    /// Measure how fast the cluster is, and check that it keeps what it acknowledged
    #[command(
        after_help = "Examples:\n  raftq bench submit --in-flight 1,16,64,256\n  raftq bench life --take-next --batch 100 --in-flight 8\n  raftq bench submit --total 1000000 --batch 1000 --keep\n  raftq bench submit --waiting-claims 10000 --connections 1000\n  raftq bench exec --jobs 2000"
    )]
    Bench(bench::BenchArgs),
    /// Submit a job and follow it: `submit --follow`
    #[command(hide = true, after_help = "Examples:\n  raftq run -- ./extract")]
    Run(Box<submit::SubmitArgs>),
    /// Print all that a job's command has written
    #[command(
        alias = "log",
        after_help = "What the command wrote to standard output goes to standard output, byte for byte, and the rest to standard error.\n\n\
                      Examples:\n  raftq logs 17\n  raftq logs 17 -f --tail 20\n  raftq logs 17 --attempt 2 --stderr\n  raftq logs 17 --grep 'error|warning'"
    )]
    Logs(logs::LogsArgs),
    /// Follow a job's log and output: `watch`
    #[command(hide = true, after_help = "Examples:\n  raftq tail 17")]
    Tail(logs::LogsArgs),
    /// Cancel jobs, and stop running commands: `cancel --kill`
    #[command(hide = true, after_help = "Examples:\n  raftq kill 17")]
    Kill(modify::CancelArgs),
    /// Print completions for a shell
    #[command(after_help = "Examples:\n  raftq completions bash > /etc/bash_completion.d/raftq")]
    Completions(generated::CompletionsArgs),
    /// Write a man page for each command into a directory
    #[command(after_help = "Examples:\n  raftq man /usr/local/share/man/man1")]
    Man(generated::ManArgs),
}

/// Unsets empty variables, so that `RAFTQ_CA=` in an environment file means no CA.
fn unset_empty_variables() {
    let is_empty = |(name, value): &(OsString, OsString)| name.as_bytes().starts_with(b"RAFTQ_") && value.is_empty();
    for (name, _) in std::env::vars_os().filter(is_empty) {
        // SAFETY: no other thread runs yet.
        unsafe { std::env::remove_var(name) };
    }
}

/// Parses the command line, runs the command, and returns its exit code.
pub fn run() -> ExitCode {
    unset_empty_variables();
    completion::complete_if_requested();
    let as_meant =
        |error| implicit_separator::insert_separator(error, &std::env::args_os().skip(1).collect::<Vec<_>>());
    let cli = match Cli::try_parse().or_else(as_meant) {
        Ok(cli) => cli,
        Err(error) => return handle_usage_error(&error),
    };
    let output = match cli.command {
        Command::Node(_) | Command::Worker(_) | Command::Beanstalkd(_) => {
            Console::detect(cli.common.json).with_color(cli.common.color).nonblocking()
        }
        _ => Console::detect(cli.common.json).with_color(cli.common.color),
    };
    let outcome = match cli.command {
        Command::Node(args) => node::run(*args),
        Command::Worker(args) => worker::run(&cli.common, args),
        Command::Beanstalkd(args) => beanstalkd::run(&cli.common, args),
        Command::Completions(args) => generated::completions(output, args),
        Command::Man(args) => generated::man(args),
        Command::Certs(args) => certs::run(output, args),
        command => run_client_command(&cli.common, command),
    };
    match outcome {
        Ok(exit) => exit.into(),
        Err(failure) if failure.is_broken_pipe() => ExitKind::Ok.into(),
        Err(failure) => {
            output.error(failure.body());
            failure.exit().into()
        }
    }
}

/// Handles a command line that clap did not accept. Requests for help or the version also come here, and clap prints
/// those.
fn handle_usage_error(error: &clap::Error) -> ExitCode {
    let words: Vec<_> = std::env::args_os().skip(1).collect();
    let ours = suggestions::suggest(error, &words);
    let json = words.iter().take_while(|word| *word != "--").any(|word| word == "--json");
    if !error.use_stderr() {
        return match error.print() {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
                Console::detect(false).error(CliError::from(output::stdout_error(error)).body());
                ExitKind::Failed.into()
            }
            _ => ExitKind::Ok.into(),
        };
    }
    if !json && ours.is_none() {
        error.exit();
    }
    let message = ours.unwrap_or_else(|| usage_error_summary(&error.to_string()));
    Console::detect(json).error(ErrorBody::new(error::USAGE, message));
    ExitKind::Usage.into()
}

/// The first part of clap's message, in one line, without the usage hint.
fn usage_error_summary(told: &str) -> String {
    let told = told.strip_prefix("error: ").unwrap_or(told);
    let first = told.split("\n\n").next().unwrap_or(told);
    first.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Runs a client command. A single thread is enough and leaves the other cores to the nodes.
fn run_client_command(common: &GlobalArgs, command: Command) -> CliResult {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(CliError::from)?;
    let context =
        CliContext::new(common, Console::detect(common.json).with_color(common.color))?.warn_if_token_exposed(common);
    let (client, output) = (context.client.clone(), context.output);
    // `login` reads its token from standard input.
    let is_login = matches!(command, Command::Login);
    let outcome =
        runtime.block_on(cluster_id_check::with_cluster_id_check(client.clone(), output, dispatch(context, command)));
    token_expiry::ExpiryWarning::default().print_if_due(&client, output);
    outcome.map_err(|failure| if is_login { failure } else { token_source::add_source_hint(failure, common) })
}

async fn dispatch(context: CliContext, command: Command) -> CliResult {
    match command {
        Command::Submit(args) => Box::pin(submit::run(&context, *args)).await,
        Command::Run(args) => Box::pin(submit::submit_and_follow(&context, *args)).await,
        Command::Status(args) => status::run(&context, args).await,
        Command::List(args) => list::run(&context, args).await,
        Command::Logs(args) => logs::run(&context, args).await,
        Command::Tail(args) => logs::follow(&context, args).await,
        Command::Show(args) => match args.output_only_jobs() {
            Some(ids) => logs::run(&context, logs::LogsArgs::for_jobs(ids)).await,
            None => show::run(&context, args).await,
        },
        Command::Wait(args) => wait::run(&context, args).await,
        Command::Watch(args) => watch::run(&context, args).await,
        Command::Cancel(args) => modify::cancel(&context, args).await,
        Command::Kill(args) => modify::kill(&context, args).await,
        Command::Kick(args) => modify::kick(&context, args).await,
        Command::Rerun(args) => rerun::run(&context, args).await,
        Command::Bury(args) => modify::bury(&context, args).await,
        Command::Edit(args) => modify::edit(&context, args).await,
        Command::Queues(args) => queues::queues(&context, args).await,
        Command::Pause(args) => queues::pause(&context, args).await,
        Command::Resume(args) => queues::resume(&context, args).await,
        Command::Limit(args) => queues::limit(&context, args).await,
        Command::Policy(args) => queues::policy(&context, args).await,
        Command::Why(args) => inspect::why(&context, args).await,
        Command::Stats(args) => stats::stats(&context, args).await,
        Command::Workers(args) => inspect::workers(&context, args).await,
        Command::Events(args) => inspect::events(&context, args).await,
        Command::Delete(args) => modify::delete(&context, args).await,
        Command::Priority(args) => priority::run(&context, args).await,
        Command::Archive(args) => modify::archive(&context, args).await,
        Command::Autoarchive(args) => modify::autoarchive(&context, args).await,
        Command::Drain(args) => drain::run(&context, args).await,
        Command::Pool(args) => pool::run(&context, args).await,
        Command::Runners(args) => runners::run(&context, args).await,
        Command::Schedule(args) => schedule::run(&context, args).await,
        Command::Cluster(args) => cluster::run(&context, args).await,
        Command::Token(args) => token::token(&context, args).await,
        Command::Auth(args) => commands::auth::auth(&context, args).await,
        Command::Login => token::login(&context, &context.servers()).await,
        Command::Drill(args) => bench::drill::run(&context, args).await,
        Command::Bench(args) => bench::run(&context, args).await,
        Command::Node(_)
        | Command::Worker(_)
        | Command::Beanstalkd(_)
        | Command::Completions(_)
        | Command::Man(_)
        | Command::Certs(_) => unreachable!("run() handles these commands"),
    }
}
