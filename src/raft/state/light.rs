//! Which entries are applied on the thread that runs Raft: those that keep it from its heartbeats for a few milliseconds
//! at most, unless the state makes long work of them ([`crate::queue::State::has_short_steps`]).

use std::sync::atomic::{AtomicU32, Ordering};

use openraft::EntryPayload;

use crate::{
    queue::command::{Claim, Command, LeaseAction},
    raft::types::{Body, LogEntry, entry_bytes},
};

/// An entry with a submission of 200 bytes from each of 64 clients is smaller.
const BYTES_MAX: usize = 32 << 10;
/// The jobs of all requests together. With 256 in an entry, the thread made a tenth to a third more of them, as Raft goes on
/// meanwhile.
const JOBS_MAX: usize = 64;

/// Followers of a leader that is silent for ten times as long elect another one.
const LONG_US: u64 = 20_000;
/// How many chunks the apply thread takes after one that took longer where Raft runs.
const CAUTIOUS_CHUNKS: u32 = 100;

/// Light entries take long if their rows come from a slow disk, and nobody knows before. So after one that did, the apply
/// thread takes the next ones.
#[derive(Debug, Default)]
pub struct Caution(AtomicU32);

impl Caution {
    pub fn note(&self, took_us: u64) {
        if took_us > LONG_US {
            self.0.store(CAUTIOUS_CHUNKS, Ordering::Relaxed);
        }
    }

    /// Whether the apply thread should take this chunk. Ask once for each.
    pub fn is_due(&self) -> bool {
        let left = self.0.load(Ordering::Relaxed);
        self.0.store(left.saturating_sub(1), Ordering::Relaxed);
        left > 0
    }
}

/// Whether these entries themselves ask for little work.
pub fn is_light<'a>(entries: impl Iterator<Item = &'a LogEntry> + Clone) -> bool {
    let bytes: usize = entries.clone().map(entry_bytes).sum();
    bytes <= BYTES_MAX && entries.map(jobs_of_entry).sum::<Option<usize>>().is_some_and(|jobs| jobs <= JOBS_MAX)
}

/// How many jobs an entry works on. `None` if it does not say: a tick may expire thousands.
fn jobs_of_entry(entry: &LogEntry) -> Option<usize> {
    match &entry.payload {
        EntryPayload::Blank | EntryPayload::Membership(_) => Some(0),
        // Whoever applies the entry says what is wrong with it.
        EntryPayload::Normal(payload) => payload.look(jobs_of_body).ok()?,
    }
}

fn jobs_of_body(body: &Body) -> Option<usize> {
    match body {
        Body::Queue(entry) => entry.requests.iter().map(|request| jobs_of_command(&request.command)).sum(),
        Body::HashMark | Body::HashVerdict { .. } => Some(0),
        Body::FeatureLevel(_) | Body::Version(_) => None,
    }
}

fn jobs_of_command(command: &Command) -> Option<usize> {
    match command {
        Command::Submit { jobs, .. } | Command::SubmitOnce { jobs, .. } | Command::SubmitAgain { jobs, .. } => {
            Some(jobs.len())
        }
        Command::Claim(claim) => Some(claimed(claim)),
        Command::Leases { items, claim } => {
            let ended: usize = items.iter().map(|item| 1 + submitted(&item.action)).sum();
            Some(ended + claim.as_ref().map_or(0, claimed))
        }
        Command::As(_, command) => jobs_of_command(command),
        _ => None,
    }
}

fn claimed(claim: &Claim) -> usize {
    claim.wanted.ids().len().max(claim.max as usize)
}

fn submitted(action: &LeaseAction) -> usize {
    match action {
        LeaseAction::Success { jobs, .. } | LeaseAction::SuccessKeepingJobs { jobs, .. } => jobs.len(),
        LeaseAction::With(action, _) => submitted(action),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{
        queue::{
            command::{CancelHow, Clocks, Entry, Request, Wanted},
            ids::JobId,
            job::{LeaderTerm, Spec},
        },
        raft::types::{LeaderId, LogId, Payload},
    };

    /// The entry of one request, as a follower gets it: only its bytes.
    fn entry(command: Command) -> LogEntry {
        let requests = vec![Request { principal: Arc::from("ann"), key: None, command }];
        let payload = Payload::new(Body::Queue(Entry {
            clocks: Clocks::default(),
            leader_term: LeaderTerm::default(),
            requests,
        }));
        payload.take_body().expect("just encoded");
        let log_id = LogId { leader_id: LeaderId { term: 1, node_id: 1 }, index: 1 };
        LogEntry { log_id, payload: EntryPayload::Normal(payload) }
    }

    fn submission(jobs: usize, comment: usize) -> Command {
        let spec = Spec { comment: Some("c".repeat(comment).into()), ..Spec::of_ops(Vec::new()) };
        Command::Submit { jobs: vec![Ok(Arc::new(spec)); jobs], atomic: false }
    }

    #[test]
    fn after_a_long_chunk_the_thread_takes_the_next_ones() {
        let caution = Caution::default();
        caution.note(LONG_US);
        assert!(!caution.is_due());
        caution.note(LONG_US + 1);
        assert!((0..CAUTIOUS_CHUNKS).all(|_| caution.is_due()));
        assert!(!caution.is_due());
    }

    #[test]
    fn only_little_work_is_light() {
        let is_light = |commands: Vec<Command>| {
            let entries: Vec<_> = commands.into_iter().map(entry).collect();
            super::is_light(entries.iter())
        };
        assert!(is_light(vec![submission(1, 200); JOBS_MAX]));
        assert!(is_light(vec![
            Command::Claim(Claim::of("a", Wanted::Ids(vec![JobId(1)]))),
            submission(JOBS_MAX - 1, 0)
        ]));
        assert!(!is_light(vec![submission(JOBS_MAX, 0), submission(1, 0)]), "many jobs");
        assert!(!is_light(vec![submission(1, BYTES_MAX)]), "many bytes");
        assert!(!is_light(vec![submission(1, 0), Command::Tick { hold_wall: false }]), "nobody knows how many are due");
        let cancel = Command::Cancel { ids: vec![JobId(1)], how: CancelHow::Waiting, reason: None };
        assert!(!is_light(vec![cancel]), "others may depend on it");
    }
}
