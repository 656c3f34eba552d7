//! The verbs of nouns. Every noun has `list` and `show`, and `create`, `set` and `delete` where they apply.
//!
//! The nouns here also have flags and a meaning without a verb, so they wrap the flags of that default action.
//! [`resolve`] maps each form to one command. docs/reference/cli-conventions.md lists the hidden forms.

use clap::{Args, Subcommand};

use crate::{
    Command,
    commands::{
        cluster::ClusterArgs,
        inspect::WorkersArgs,
        list::ListArgs,
        modify::DeleteArgs,
        node::NodeArgs,
        queues::{LimitVerb, PauseArgs, QueueSetArgs, ResumeArgs},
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

#[derive(Debug, Args)]
pub struct LimitNoun {
    #[command(subcommand)]
    pub verb: Option<LimitVerb>,
}

#[derive(Debug, Args)]
pub struct QueueNoun {
    #[command(subcommand)]
    verb: Option<QueueVerb>,
}

pub type JobNoun = Noun<ListArgs, JobVerb>;
pub type NodeNoun = Noun<NodeArgs, NodeVerb>;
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
    List,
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
        Command::Limit(LimitNoun { verb: Some(LimitVerb::List) }) => Command::Limit(LimitNoun { verb: None }),
        Command::Queues(QueueNoun { verb: Some(verb) }) => match verb {
            QueueVerb::List => Command::Queues(QueueNoun { verb: None }),
            QueueVerb::Show { queue } => Command::ShowEntry(ListEntry::Queue(queue)),
            QueueVerb::Reset { queue } => Command::QueueReset(queue),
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

fn resolve_worker_verb(verb: WorkerVerb) -> Command {
    match verb {
        WorkerVerb::List(args) => Command::Workers(Noun { args, verb: None }),
        WorkerVerb::Show { worker } => Command::ShowEntry(ListEntry::Worker(worker)),
        WorkerVerb::Evict { worker, force } => Command::WorkerEvict { worker, force },
    }
}
