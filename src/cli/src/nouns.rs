//! Accepts nouns in both forms, such as `raftq workers` and `raftq worker list`.
//!
//! The nouns here have flags and a meaning without a subcommand, so they wrap the flags of that default action.
//! [`resolve`] maps each form to one command. Nouns that only group subcommands, such as `schedule`, need just an alias
//! and a default subcommand.

use clap::{Args, Subcommand};

use crate::{
    Command,
    commands::{
        cluster::ClusterArgs,
        inspect::WorkersArgs,
        list::ListArgs,
        node::NodeArgs,
        queues::{PauseArgs, QueueSetArgs, QueuesArgs, ResumeArgs},
        show::ShowArgs,
        worker::WorkerArgs,
    },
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
}

#[derive(Debug, Subcommand)]
pub enum NodeVerb {
    /// List the cluster's nodes, like `raftq cluster status`
    #[command(alias = "ls", after_help = "Examples:\n  raftq node list")]
    List,
}

#[derive(Debug, Subcommand)]
pub enum QueueVerb {
    /// List queues, like `raftq queues`
    #[command(alias = "ls", after_help = "Examples:\n  raftq queue list")]
    List(QueuesArgs),
    /// Pause a queue, like `raftq pause`
    #[command(after_help = "Examples:\n  raftq queue pause etl --for 10m")]
    Pause(PauseArgs),
    /// Resume a paused queue, like `raftq resume`
    #[command(after_help = "Examples:\n  raftq queue resume etl")]
    Resume(ResumeArgs),
    /// Change a queue's settings
    #[command(
        after_help = "In a fair queue, tenants take turns within each priority. A job's tenant is the submitting \
                            user unless you pass `raftq submit --tenant`.\n\n\
                            Examples:\n  raftq queue set mail --fair\n  raftq queue set mail --no-fair\n  \
                            raftq queue set mail --delete-after 1d --failed-jobs-max 10000"
    )]
    Set(QueueSetArgs),
}

#[derive(Debug, Subcommand)]
pub enum WorkerVerb {
    /// List workers, like `raftq workers`
    #[command(alias = "ls", after_help = "Examples:\n  raftq worker list")]
    List(WorkersArgs),
}

/// Replaces a noun's subcommand with the equivalent command. No [`Noun`] in the result has a subcommand.
pub fn resolve(command: Command) -> Command {
    match command {
        Command::Jobs(noun) => match noun.verb {
            None => Command::List(noun.args),
            Some(JobVerb::List(args)) => Command::List(*args),
            Some(JobVerb::Show(args)) => Command::Show(*args),
        },
        Command::Nodes => Command::Cluster(ClusterArgs::default()),
        Command::Node(noun) if noun.verb.is_some() => Command::Cluster(ClusterArgs::default()),
        Command::Queues(Noun { verb: Some(verb), .. }) => match verb {
            QueueVerb::List(args) => Command::Queues(Noun { args, verb: None }),
            QueueVerb::Pause(args) => Command::Pause(args),
            QueueVerb::Resume(args) => Command::Resume(args),
            QueueVerb::Set(args) => Command::QueueSet(args),
        },
        Command::Worker(noun) => match *noun {
            Noun { verb: Some(WorkerVerb::List(args)), .. } => Command::Workers(Noun { args, verb: None }),
            noun => Command::Worker(Box::new(noun)),
        },
        Command::Workers(Noun { verb: Some(WorkerVerb::List(args)), .. }) => {
            Command::Workers(Noun { args, verb: None })
        }
        command => command,
    }
}
