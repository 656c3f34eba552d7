//! The verbs of nouns. Every noun has `list` and `show`, and `create`, `set` and `delete` where they apply.
//!
//! The nouns here also have flags and a meaning without a verb, so they wrap the flags of that default action.
//! [`resolve`] maps each form to one command. docs/reference/old-spellings.md lists the hidden forms.

use std::ffi::OsString;

use clap::{Args, Parser, Subcommand};

use crate::{
    Cli, Command,
    commands::{
        cluster::ClusterArgs,
        inspect::WorkersArgs,
        list::ListArgs,
        modify::DeleteArgs,
        node::NodeArgs,
        queues::{LimitArgs, LimitVerb, PauseArgs, QueueSetArgs, QueuesArgs, ResumeArgs},
        show::ShowArgs,
        show_entry::ListEntry,
        worker::WorkerArgs,
    },
    parse::units,
};

/// The flags of a noun's default action, or a subcommand.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Noun<A: Args, V: Subcommand> {
    #[command(flatten)]
    pub args: A,
    #[command(subcommand)]
    verb: Option<V>,
}

/// Unlike a [`Noun`], this accepts a verb after a global flag. The verb would otherwise be read as a limit group's name.
#[derive(Debug, Args)]
#[command(disable_help_subcommand = true, mut_args = |argument| argument.hide(true))]
pub struct LimitNoun {
    #[command(flatten)]
    args: LimitArgs,
    #[command(subcommand)]
    verb: Option<LimitVerb>,
}

pub type JobNoun = Noun<ListArgs, JobVerb>;
pub type NodeNoun = Noun<NodeArgs, NodeVerb>;
pub type QueueNoun = Noun<QueuesArgs, QueueVerb>;
pub type WorkerNoun = Noun<WorkerArgs, WorkerVerb>;
pub type WorkersNoun = Noun<WorkersArgs, WorkerVerb>;

#[derive(Debug, Subcommand)]
pub enum JobVerb {
    /// List jobs, like `raftq list`
    #[command(alias = "ls", after_help = "Examples:\n  raftq job list --running")]
    List(Box<ListArgs>),
    /// Show the details of jobs, like `raftq show`
    #[command(after_help = "Examples:\n  raftq job show 17")]
    Show(Box<ShowArgs>),
    /// Delete jobs permanently, like `raftq delete`
    #[command(after_help = "Examples:\n  raftq job delete 17")]
    Delete(Box<DeleteArgs>),
}

#[derive(Debug, Subcommand)]
pub enum NodeVerb {
    /// List the cluster's nodes, like `raftq cluster status`
    #[command(alias = "ls", after_help = "Examples:\n  raftq node list")]
    List,
    /// Show a node's addresses and replication progress
    #[command(after_help = "Examples:\n  raftq node show 2")]
    Show {
        /// Node ID
        id: u64,
    },
}

#[derive(Debug, Subcommand)]
pub enum QueueVerb {
    /// List queues with their job counts
    #[command(alias = "ls", after_help = "Examples:\n  raftq queue list")]
    List(QueuesArgs),
    /// Show a queue's job counts and settings
    #[command(after_help = "Examples:\n  raftq queue show etl")]
    Show {
        /// Queue name
        #[arg(value_parser = units::parse_name)]
        queue: String,
    },
    /// Pause a queue, like `raftq pause`
    #[command(hide = true, after_help = "Examples:\n  raftq queue pause etl --for 10m")]
    Pause(PauseArgs),
    /// Resume a paused queue, like `raftq resume`
    #[command(hide = true, after_help = "Examples:\n  raftq queue resume etl")]
    Resume(ResumeArgs),
    /// Change a queue's settings
    #[command(
        after_help = "In a fair queue, tenants take turns within each priority. A job's tenant is the submitting \
                            user unless you pass `raftq submit --tenant`.\n\n\
                            Examples:\n  raftq queue set mail --fair\n  raftq queue set mail --no-fair\n  \
                            raftq queue set mail --delete-after 1d --failed-jobs-max 10000"
    )]
    Set(QueueSetArgs),
    /// Merge a queue's totals into the shared totals. raftq tracks separate totals for up to 10,000 queues
    #[command(after_help = "Examples:\n  raftq queue reset etl")]
    Reset {
        /// Queue name
        #[arg(value_parser = units::parse_name)]
        queue: String,
    },
}

#[derive(Debug, Subcommand)]
pub enum WorkerVerb {
    /// List workers
    #[command(alias = "ls", after_help = "Examples:\n  raftq worker list")]
    List(WorkersArgs),
    /// Show a worker's queues, resources and health
    #[command(after_help = "Examples:\n  raftq worker show builder-7")]
    Show {
        /// Worker ID
        #[arg(value_parser = units::parse_name)]
        worker: String,
    },
    /// Requeue the jobs of a worker that is permanently gone, and unregister it. A live worker registers again
    #[command(after_help = "Examples:\n  raftq worker evict builder-7")]
    Evict {
        /// Worker ID
        #[arg(value_parser = units::parse_name)]
        worker: String,
        /// Requeue the jobs even if the worker was seen recently
        #[arg(long)]
        force: bool,
    },
}

/// Replaces a noun's subcommand with the equivalent command. No [`Noun`] in the result has a subcommand.
pub fn resolve(command: Command) -> Command {
    match command {
        Command::Jobs(noun) => match noun.verb {
            None => Command::List(noun.args),
            Some(JobVerb::List(args)) => Command::List(*args),
            Some(JobVerb::Show(args)) => Command::Show(*args),
            Some(JobVerb::Delete(args)) => Command::Delete(*args),
        },
        Command::Nodes => Command::Cluster(ClusterArgs::default()),
        Command::Node(noun) => match noun.verb {
            None => Command::Node(noun),
            Some(NodeVerb::List) => Command::Cluster(ClusterArgs::default()),
            Some(NodeVerb::Show { id }) => Command::ShowEntry(ListEntry::Node(id)),
        },
        Command::Group(args) => Command::Groups(args.into()),
        Command::Limit(LimitNoun { args, verb }) => Command::Limits(verb.map_or(args, Into::into)),
        Command::Queues(Noun { verb: Some(verb), .. }) => match verb {
            QueueVerb::List(args) => Command::Queues(Noun { args, verb: None }),
            QueueVerb::Show { queue } => Command::ShowEntry(ListEntry::Queue(queue)),
            QueueVerb::Reset { queue } => {
                Command::Queues(Noun { args: QueuesArgs { forget: Some(queue) }, verb: None })
            }
            QueueVerb::Pause(args) => Command::Pause(args),
            QueueVerb::Resume(args) => Command::Resume(args),
            QueueVerb::Set(args) => Command::QueueSet(args),
        },
        Command::Worker(noun) => match *noun {
            Noun { verb: Some(verb), .. } => resolve_worker_verb(verb),
            noun => Command::Worker(Box::new(noun)),
        },
        Command::Workers(Noun { verb: Some(verb), .. }) => resolve_worker_verb(verb),
        command => command,
    }
}

/// Parses a line such as `raftq limit delete 2`, which released scripts use to limit a group named `delete`. Returns
/// `None` unless the line is valid only without a verb.
pub fn parse_limit_change(words: &[OsString]) -> Option<Cli> {
    let position = words.iter().position(|word| word == "limit")?;
    if words[..position].iter().any(|word| word == "limits") {
        return None;
    }

    // The plural has no verbs.
    let mut words = words.to_vec();
    words[position] = "limits".into();
    let mut cli = Cli::try_parse_from(words).ok()?;
    let Command::Limits(args) = &mut cli.command else { return None };
    args.may_lack_name = !args.is_change() && args.is_named_like_verb();
    (args.is_change() || args.may_lack_name).then_some(cli)
}

fn resolve_worker_verb(verb: WorkerVerb) -> Command {
    let args = match verb {
        WorkerVerb::Show { worker } => return Command::ShowEntry(ListEntry::Worker(worker)),
        WorkerVerb::List(args) => args,
        WorkerVerb::Evict { worker, force } => WorkersArgs { forget: Some(worker), force, gpus: false },
    };
    Command::Workers(Noun { args, verb: None })
}
