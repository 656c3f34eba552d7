//! The verbs of `raftq group`.

use super::GroupsArgs;
use crate::parse::units;

#[derive(Debug, clap::Args)]
pub struct GroupArgs {
    #[command(subcommand)]
    verb: Option<GroupVerb>,
}

#[derive(Debug, clap::Subcommand)]
enum GroupVerb {
    /// List groups with their progress
    #[command(alias = "ls", after_help = "Examples:\n  raftq group list --active")]
    List {
        /// List only groups that have unfinished jobs
        #[arg(long)]
        active: bool,
        /// List only groups whose names start with this text [default: all names]
        #[arg(long, value_name = "TEXT")]
        prefix: Option<String>,
    },
    /// Show a group's progress
    #[command(after_help = "Examples:\n  raftq group show nightly")]
    Show {
        /// Group name
        #[arg(value_parser = units::parse_name)]
        name: String,
    },
    /// Start a new, empty batch now. The group's previous batch keeps its jobs and callbacks
    #[command(alias = "reset", after_help = "Examples:\n  raftq group new-batch nightly")]
    NewBatch {
        /// Group name
        #[arg(value_parser = units::parse_name)]
        name: String,
    },
}

impl From<GroupArgs> for GroupsArgs {
    fn from(args: GroupArgs) -> Self {
        match args.verb {
            None => Self::default(),
            Some(GroupVerb::List { active, prefix }) => Self { active, prefix, ..Self::default() },
            Some(GroupVerb::Show { name }) => Self { name: Some(name), ..Self::default() },
            Some(GroupVerb::NewBatch { name }) => Self { name: Some(name), new_batch: true, ..Self::default() },
        }
    }
}
