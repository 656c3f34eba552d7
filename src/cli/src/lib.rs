//! The command-line interface.
//!
//! Each group of commands has its own module in `commands`. A command reads its flags, sends requests through
//! [`raftq_client`], and prints through [`output::Console`]. A command returns a [`error::ExitKind`] (0 ok, 1 the job
//! or some IDs failed, 2 usage, 3 unreachable or no leader, 4 rejected, 5 outcome unknown, 6 timeout) or a
//! [`error::CliError`]. A failure is printed to standard error as one sentence, or with `--json` as an API error
//! object.
//!
//! No command imports another. The commands share `parse` for arguments and input, `requests` for API calls, and
//! `output` for printing. `spec_args`, `job_changes`, `waiting` and `job_output` build on those to describe, change,
//! await and follow jobs. `loadgen` generates the load for `raftq bench` and `raftq drill`. `setup` prepares a machine as a
//! node or a worker. `subcommands` declares the
//! commands, and `dispatch` runs them.

#![cfg_attr(not(feature = "server"), allow(dead_code, reason = "some helpers serve only the omitted commands"))]

#[cfg(not(feature = "server"))]
mod client_only;
mod commands;
mod context;
mod error;
mod frequent_commands;
mod help;
mod job_changes;
mod job_output;
pub mod loadgen;
mod nouns;
mod output;
mod parse;
mod requests;
#[cfg(feature = "server")]
mod setup;
mod spec_args;
mod subcommands;
#[cfg(test)]
mod tests;
mod waiting;

use std::{
    ffi::OsString,
    io::{self, Write},
    os::unix::ffi::OsStrExt,
    path::PathBuf,
    process::ExitCode,
    time::Duration,
};

use clap::{Parser, builder::FalseyValueParser};
use raftq_api::ErrorBody;

use self::{
    commands::{
        auth, beanstalkd, bench, certs, cluster, drain, failures, generated, groups, inspect, join, list, login, logs,
        modify, node, pool, queues, relay, rerun, result, results, runners, schedule, show, show_entry, signal, stats,
        status, submit, token, wait, watch, worker,
    },
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::{ColorWhen, Console},
    parse::{completion, implicit_separator, period, suggestions, units},
    requests::{cluster_id_check, credential_store, token_expiry, token_source},
    subcommands::Command,
};

const SERVERS_DEFAULT: &str = "127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403";

#[derive(Debug, Parser)]
#[command(
    name = "raftq",
    version,
    about = "A fault-tolerant job queue, replicated with Raft",
    max_term_width = help::WIDTH_MAX,
    after_help = help::NOTES
)]
struct Cli {
    #[command(flatten)]
    global_args: GlobalArgs,
    #[command(subcommand)]
    command: Command,
}

/// Flags that every command has.
#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Global options")]
struct GlobalArgs {
    /// Comma-separated node addresses. One reachable node is enough
    #[arg(
        long,
        global = true,
        env = "RAFTQ_SERVER",
        hide_env_values = true,
        value_name = "HOST:PORT,...",
        default_value = SERVERS_DEFAULT,
        value_delimiter = ','
    )]
    server: Vec<String>,
    /// Use TLS, and trust the CA certificates in this file, such as api-ca.pem [default: the system's CAs for
    /// `https://` addresses, otherwise plaintext]
    #[arg(long, global = true, env = "RAFTQ_CA", hide_env_values = true, value_name = "FILE", value_parser = units::parse_path())]
    ca: Option<PathBuf>,
    /// Read the API token from this file [default: RAFTQ_TOKEN, or the token from `raftq login`]
    #[arg(
        long,
        global = true,
        env = "RAFTQ_TOKEN_FILE",
        hide_env_values = true,
        value_name = "FILE",
        value_parser = units::parse_path()
    )]
    token_file: Option<PathBuf>,
    /// Directory with the servers, the CA and the token, from `raftq login`, `raftq cluster init` or `raftq join`
    /// [default: the login for the specified server, or ~/.config/raftq/cluster]
    #[arg(
        long,
        global = true,
        env = "RAFTQ_CREDENTIALS",
        hide_env_values = true,
        value_name = "DIR",
        value_parser = units::parse_path()
    )]
    credentials: Option<PathBuf>,
    /// Print results as JSON, and print notes and errors as JSON on standard error
    #[arg(long, global = true)]
    json: bool,
    /// Print the tables and words of a terminal even in a pipe or a log. --json takes precedence
    #[arg(long, global = true, env = "RAFTQ_HUMAN", hide_env_values = true, value_parser = FalseyValueParser::new())]
    human: bool,
    /// Stop waiting after this time, such as 90s, 5m, 6h or 2d [default: 10s per request, unlimited when waiting for
    /// jobs]
    #[arg(long, global = true, value_name = "TIME", value_parser = units::parse_timeout, hide_default_value = true)]
    timeout: Option<Duration>,
    /// Read from the connected node without consulting the leader. The data can be stale
    #[arg(long, global = true)]
    local: bool,
    /// Fail instead of warning if a selected queue or group does not exist, or if a table is blank
    #[arg(long, global = true, env = "RAFTQ_STRICT", hide_env_values = true)]
    #[arg(value_parser = clap::builder::BoolishValueParser::new())]
    strict: bool,
    /// When to use color. `auto` uses color on a terminal unless NO_COLOR is set
    #[arg(long, global = true, value_name = "WHEN", value_enum, default_value_t = ColorWhen::Auto)]
    color: ColorWhen,
}

impl GlobalArgs {
    /// Whether the user has specified the servers. The parsed value alone cannot tell if they equal the default.
    fn names_servers() -> bool {
        let is_flag = |word: OsString| word == "--server" || word.as_bytes().starts_with(b"--server=");
        std::env::var_os("RAFTQ_SERVER").is_some() || std::env::args_os().take_while(|word| word != "--").any(is_flag)
    }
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
    let cli = match parse_words(&std::env::args_os().collect::<Vec<_>>()) {
        Ok(cli) => cli,
        Err(error) => return handle_usage_error(&help::with_groups(error)),
    };

    if cli.global_args.human && !cli.global_args.json {
        output::request_human();
    }
    // Jobs that inherit this environment may parse the output of raftq.
    // SAFETY: no other thread runs yet.
    unsafe { std::env::remove_var("RAFTQ_HUMAN") };

    let command = nouns::resolve(cli.command);
    let mut output = Console::detect(cli.global_args.json).with_color(cli.global_args.color);
    if matches!(command, Command::Node(_) | Command::Worker(_) | Command::Beanstalkd(_)) {
        output = output.nonblocking();
    }

    let exit_code = match run_command(cli.global_args, output, command) {
        Ok(exit) => exit.into(),
        Err(failure) if failure.is_broken_pipe() => ExitKind::Ok.into(),
        Err(failure) => {
            output.error(failure.body());
            failure.exit().into()
        }
    };
    raftq_common::os::stderr::flush();
    exit_code
}

/// Loads the stored credentials if the command uses them, and runs the command.
fn run_command(mut global_args: GlobalArgs, output: Console, command: Command) -> CliResult {
    match command {
        Command::Node(noun) => node::run(noun.args),
        Command::Join(args) => join::run(output, global_args.timeout, args),
        Command::Cluster(args) if args.sets_up_machine() => cluster::set_up_machine(output, global_args.timeout, args),
        Command::Completions(args) => generated::completions(output, args),
        Command::Man(args) => generated::man(args),
        Command::Certs(args) => certs::run(output, args),
        Command::Login => login::run(output, global_args),

        Command::Worker(noun) => {
            credential_store::apply(&mut global_args)?;
            worker::run(&global_args, noun.args)
        }
        Command::Beanstalkd(args) => {
            // Without a server, the gateway runs its own node, so the default credentials do not apply.
            if global_args.credentials.is_some() {
                credential_store::apply(&mut global_args)?;
            }
            beanstalkd::run(&global_args, args)
        }
        // These commands connect to the members directly, pass their addresses to other machines, or give an
        // application's jobs their rights.
        command @ (Command::Runners(_) | Command::Relay(_) | Command::Bench(_) | Command::Drill(_)) => {
            credential_store::apply(&mut global_args)?;
            run_client_command(&global_args, command)
        }
        command => {
            credential_store::apply_or_use_socket(&mut global_args)?;
            run_client_command(&global_args, command)
        }
    }
}

/// Parses a command line that starts with the program's name.
fn parse_words(words: &[OsString]) -> Result<Cli, clap::Error> {
    let arguments = words.get(1..).unwrap_or_default();
    period::check(words)?;
    if let Some(cli) = frequent_commands::parse(words) {
        return Ok(cli);
    }
    Cli::try_parse_from(words).or_else(|error| implicit_separator::insert_separator(error, arguments))
}

/// Handles a command line that clap did not accept. Requests for help or the version also come here, and clap prints
/// those.
fn handle_usage_error(error: &clap::Error) -> ExitCode {
    let words: Vec<_> = std::env::args_os().skip(1).collect();
    if words.is_empty() {
        // clap would report a missing subcommand instead of the help if a variable such as RAFTQ_SERVER is set.
        write!(io::stderr(), "{}", help::grouped_command().render_help()).ok();
        return ExitKind::Usage.into();
    }

    if !error.use_stderr() {
        return match error.print() {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
                Console::detect(false).error(CliError::from(output::stdout_error(error)).body());
                ExitKind::Failed.into()
            }
            _ => ExitKind::Ok.into(),
        };
    }

    let suggestion = suggestions::suggest(error, &words);
    let json = words.iter().take_while(|word| *word != "--").any(|word| word == "--json");
    if !json && suggestion.is_none() {
        error.exit();
    }
    let message = suggestion.unwrap_or_else(|| usage_error_summary(&error.to_string()));
    Console::detect(json).error(ErrorBody::new(error::USAGE, message));
    ExitKind::Usage.into()
}

/// The first part of clap's message, in one line, without the usage hint.
fn usage_error_summary(message: &str) -> String {
    let message = message.strip_prefix("error: ").unwrap_or(message);
    let first = message.split("\n\n").next().unwrap_or(message);
    first.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Runs a client command. A single thread is enough and leaves the other cores to the nodes.
fn run_client_command(global_args: &GlobalArgs, command: Command) -> CliResult {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(CliError::from)?;
    let context = CliContext::new(global_args, Console::detect(global_args.json).with_color(global_args.color))?
        .warn_if_token_exposed(global_args);
    let client = context.client.clone();
    let output = context.output;
    let credentials = context.credentials.clone();

    let outcome =
        runtime.block_on(cluster_id_check::with_cluster_id_check(client.clone(), output, dispatch(context, command)));

    token_expiry::ExpiryWarning::default().print_if_due(&client, output);
    if let Some(credentials) = credentials.filter(|_| outcome.is_ok() && client.trust_store().is_some()) {
        runtime.block_on(credentials.refresh(&client));
    }
    outcome.map_err(|failure| token_source::add_source_hint(failure, global_args))
}

async fn dispatch(context: CliContext, command: Command) -> CliResult {
    match command {
        Command::Submit(args) => Box::pin(submit::run(&context, *args)).await,
        Command::Run(args) => Box::pin(submit::submit_and_follow(&context, *args)).await,
        Command::Status(args) => status::run(&context, args).await,
        Command::List(args) => list::run(&context, args).await,
        Command::Logs(args) => logs::run(&context, args).await,
        Command::Tail(args) => logs::follow(&context, args).await,
        Command::Show(args) => show::run(&context, args).await,
        Command::ShowEntry(entry) => show_entry::run(&context, entry).await,
        Command::Result(args) => result::run(&context, args).await,
        Command::Inputs(args) => results::inputs(&context, args).await,
        Command::Results(args) => results::run(&context, args).await,
        Command::Signal(args) => signal::run(&context, args).await,
        Command::Wait(args) => wait::run(&context, args).await,
        Command::Watch(args) => watch::run(&context, args).await,
        Command::Cancel(args) => modify::cancel(&context, args).await,
        Command::Kill(args) => Box::pin(modify::kill(&context, args)).await,
        Command::Retry(args) => Box::pin(modify::retry(&context, args)).await,
        Command::Rerun(args) => rerun::run(&context, args).await,
        Command::Hold(args) => modify::hold(&context, args).await,
        Command::Unhold(args) => Box::pin(modify::unhold(&context, args)).await,
        Command::Edit(args) => modify::edit(&context, args).await,
        Command::Queues(_) => queues::queues(&context).await,
        Command::QueueReset(queue) => queues::reset(&context, &queue).await,
        Command::QueueSet(args) => queues::set(&context, args).await,
        Command::Failures(args) => failures::run(&context, args).await,
        Command::Groups(args) => groups::run(&context, args).await,
        Command::Pause(args) => queues::pause(&context, args).await,
        Command::Resume(args) => queues::resume(&context, args).await,
        Command::Limit(noun) => queues::limit(&context, noun.verb.unwrap_or(queues::LimitVerb::List)).await,
        Command::Policy(args) => queues::policy(&context, args).await,
        Command::Why(args) => inspect::why(&context, args).await,
        Command::Stats(args) => stats::stats(&context, args).await,
        Command::Workers(noun) => inspect::workers(&context, noun.args).await,
        Command::WorkerEvict { worker, force } => inspect::evict_worker(&context, &worker, force).await,
        Command::Events(args) => inspect::events(&context, args).await,
        Command::Delete(args) => modify::delete(&context, args).await,
        Command::Archive(args) => modify::archive(&context, args).await,
        Command::Drain(args) => drain::run(&context, args).await,
        Command::Pool(args) => pool::run(&context, args).await,
        Command::Runners(args) => Box::pin(runners::run(&context, args)).await,
        Command::Schedule(args) => schedule::run(&context, args).await,
        Command::Cluster(args) => Box::pin(cluster::run(&context, args)).await,
        Command::Token(args) => token::token(&context, args).await,
        Command::Auth(args) => auth::auth(&context, args).await,
        Command::Relay(args) => relay::run(&context, args).await,
        Command::Drill(args) => bench::drill::run(&context, args).await,
        Command::Bench(args) => bench::run(&context, args).await,
        Command::Node(_)
        | Command::Nodes
        | Command::Group(_)
        | Command::Jobs(_)
        | Command::Worker(_)
        | Command::Beanstalkd(_)
        | Command::Completions(_)
        | Command::Man(_)
        | Command::Join(_)
        | Command::Login
        | Command::Certs(_) => unreachable!("run() handles these commands"),
    }
}
