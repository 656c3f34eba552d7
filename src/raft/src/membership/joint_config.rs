//! User-facing explanations of an unfinished voter change and of a missing majority.

use std::{collections::BTreeSet, fmt};

/// A voter change in progress. Until it completes, each entry needs a majority of both voter sets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JointConfig {
    pub from: BTreeSet<u64>,
    pub to: BTreeSet<u64>,
    /// The unreachable voters of each set that has no reachable majority. Only the leader knows them.
    pub waits_for: BTreeSet<u64>,
}

impl fmt::Display for JointConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let from = NodeList(&self.from);
        let to = NodeList(&self.to);
        write!(
            f,
            "the membership change from {from} to {to} is incomplete: it needs a majority of both sets of voters"
        )?;
        if self.waits_for.is_empty() {
            return Ok(());
        }

        let missing = NodeList(&self.waits_for);
        let verb = if self.waits_for.len() == 1 { "does" } else { "do" };
        write!(
            f,
            ", and {missing} {verb} not respond. Restart {missing} to complete the change automatically. If that is \
             impossible, back up a single node with `raftq --local cluster backup` and use `raftq cluster restore`"
        )
    }
}

/// Formats a list of nodes for a sentence.
pub struct NodeList<'a>(pub &'a BTreeSet<u64>);

impl fmt::Display for NodeList<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut ids = self.0.iter();
        let Some(last) = ids.next_back() else { return f.write_str("no node") };
        let others: Vec<String> = ids.map(ToString::to_string).collect();
        if others.is_empty() { write!(f, "node {last}") } else { write!(f, "nodes {} and {last}", others.join(", ")) }
    }
}

/// Explains which voters are missing for a majority, and what the operator can do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumShortfall {
    /// The voter that was to be removed.
    pub without: Option<u64>,
    pub answering: BTreeSet<u64>,
    pub silent: BTreeSet<u64>,
    /// The only unreachable voter, if the cluster could remove that voter instead.
    pub instead: Option<u64>,
}

impl fmt::Display for QuorumShortfall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = spell_number(self.answering.len() + self.silent.len());
        let answering = NodeList(&self.answering);
        let silent = NodeList(&self.silent);
        let verb = if self.answering.len() > 1 { "respond" } else { "responds" };
        match self.without {
            Some(id) if self.answering.is_empty() => write!(f, "without node {id}, no voter responds")?,
            Some(id) => write!(f, "without node {id}, only {answering} of the remaining {count} {verb}")?,
            None => write!(f, "of the {count} resulting voters, only {answering} {verb}")?,
        }
        write!(f, "; start {silent} first")?;
        match self.instead {
            Some(id) => write!(f, ", or remove that node instead: raftq cluster remove {id}"),
            None => Ok(()),
        }
    }
}

fn spell_number(count: usize) -> String {
    const WORDS: [&str; 10] = ["no", "one", "two", "three", "four", "five", "six", "seven", "eight", "nine"];
    WORDS.get(count).map_or_else(|| count.to_string(), ToString::to_string)
}
