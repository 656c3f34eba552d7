//! Idempotency keys. The responses for the last 1024 numbers of each name are retained for 15 minutes of cluster time
//! after the name's last use.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::{
    applied::CommandResponse,
    command::{Command, IdempotencyKey},
    ids::ClusterMs,
    refusal::Refusal,
};

use super::{
    Model,
    rejections::{busy, conflict},
    validation::{invalid_key, reject_if_invalid},
};

const WINDOW: u64 = 1024;
const UNUSED_MS: u64 = 15 * 60 * 1000;
const NAMES_MAX: usize = 1_000_000;
/// The maximum number of names that one tick drops, because each name has up to 1024 responses. The next tick continues
/// the work.
const DROPPED_BY_TICK: usize = 256;

/// The core rounds the time of the last use up to a multiple of this, so that no name is dropped early.
pub const USE_STEP_MS: u64 = 10_000;

/// The state of one name.
#[derive(Clone, Debug, Default)]
pub struct IdempotencyName {
    /// The request digest and the response for each number.
    pub answers: BTreeMap<u64, (u128, Arc<CommandResponse>)>,
    pub highest: u64,
    pub used: ClusterMs,
    /// How often the highest number has increased since `used` last changed.
    pub rises: u64,
    /// Whether the name was used only with number 0. Such names have separate limits, which no test log reaches.
    pub is_single: bool,
}

impl IdempotencyName {
    /// Returns the lowest number that can still be retried.
    pub fn oldest(&self) -> u64 {
        (self.highest + 1).saturating_sub(WINDOW)
    }

    fn use_now(&mut self, now: ClusterMs) {
        let noted = ClusterMs(now.0.next_multiple_of(USE_STEP_MS));
        if noted != self.used {
            self.used = noted;
            self.rises = 0;
        }
    }

    fn keep(&mut self, key: &IdempotencyKey, answer: &CommandResponse) {
        self.rises += u64::from(key.number > self.highest);
        self.highest = self.highest.max(key.number);
        self.answers.insert(key.number, (key.digest, Arc::new(answer.clone())));
        self.answers = self.answers.split_off(&self.oldest());
    }

    fn dropped_at(&self) -> ClusterMs {
        self.used.after(UNUSED_MS)
    }
}

impl Model {
    /// Names are scoped to a principal, so different principals can use the same name.
    pub(super) fn under_key(&mut self, key: &IdempotencyKey, command: &Command) -> CommandResponse {
        if let Err(refusal) = reject_if_invalid(invalid_key(key)) {
            return CommandResponse::Refused(refusal);
        }

        let id = (self.principal.clone(), key.name.clone());
        let now = self.now.cluster;
        if let Some(name) = self.keys.get_mut(&id) {
            if key.number < name.oldest() {
                return CommandResponse::Refused(Refusal::KeyExpired { oldest: name.oldest() });
            }
            match name.answers.get(&key.number).cloned() {
                Some((digest, answer)) if digest == key.digest => {
                    name.use_now(now);
                    return CommandResponse::clone(&answer);
                }
                Some(_) => return CommandResponse::Refused(conflict()),
                None => {}
            }
        } else if self.keys.len() >= NAMES_MAX {
            return CommandResponse::Refused(busy());
        }

        let answer = self.command(command);
        match &answer {
            // A waiting claim is proposed again with the same key until it finds a job.
            CommandResponse::Claimed(claimed) if claimed.is_empty() => return answer,
            // The edit is recomputed and proposed again with the same key.
            CommandResponse::Refused(Refusal::Changed { .. } | Refusal::EnvironmentGone) => return answer,
            _ => {}
        }

        let is_single = key.number == 0 && !self.keys.contains_key(&id);
        let name = self.keys.entry(id).or_default();
        name.is_single = is_single;
        name.use_now(now);
        name.keep(key, &answer);
        answer
    }

    /// Drops the least recently used names first.
    pub(super) fn drop_unused_names(&mut self) {
        let now = self.now.cluster;
        let mut due: Vec<_> = self.keys.iter().filter(|(_, name)| name.dropped_at() <= now).collect();
        due.sort_by_key(|(id, name)| (name.used, *id));
        let (singles, others): (Vec<_>, Vec<_>) = due.into_iter().partition(|(_, name)| name.is_single);
        let due = others.into_iter().take(DROPPED_BY_TICK).chain(singles);
        let due: Vec<_> = due.map(|(id, _)| id.clone()).collect();

        self.names_dropped += due.len() as u32;
        due.iter().for_each(|id| drop(self.keys.remove(id)));
    }
}
