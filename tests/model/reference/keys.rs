//! Idempotency keys: the answers to the last 1024 numbers of each name are kept until 15 minutes of cluster time after
//! its last use.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::{
    applied::CommandResponse,
    command::{Command, IdempotencyKey},
    feature_level::FeatureLevel,
    ids::ClusterMs,
    refusal::Refusal,
};

use super::{
    Model,
    limits::{allow, wrong_key},
};

const WINDOW: u64 = 1024;
const UNUSED_MS: u64 = 15 * 60 * 1000;
const NAMES_MAX: usize = 1_000_000;
/// One tick drops no more names than this, because each has up to 1024 answers. The next one goes on.
const DROPPED_BY_TICK: usize = 256;

/// The core rounds the time of the last use up to a multiple of this, so that no name is dropped early.
pub const USE_STEP_MS: u64 = 10_000;

/// The state of one name.
#[derive(Clone, Debug, Default)]
pub struct Name {
    /// By number: the digest of the request, and its answer.
    pub answers: BTreeMap<u64, (u128, Arc<CommandResponse>)>,
    pub highest: u64,
    pub used: ClusterMs,
    /// How often the highest number has risen since `used` last changed.
    pub rises: u64,
    /// It was used for number 0 alone. Such names have limits of their own, which no log of a test reaches.
    pub is_single: bool,
}

impl Name {
    /// The lowest number that can still be repeated.
    pub fn oldest(&self) -> u64 {
        (self.highest + 1).saturating_sub(WINDOW)
    }

    fn use_now(&mut self, now: ClusterMs) {
        let noted = ClusterMs(now.0.next_multiple_of(USE_STEP_MS));
        if noted != self.used {
            (self.used, self.rises) = (noted, 0);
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
    /// Names belong to a principal: others may use the same one.
    pub(super) fn under_key(&mut self, key: &IdempotencyKey, command: &Command) -> CommandResponse {
        if let Err(refusal) = allow(wrong_key(key)) {
            return CommandResponse::Refused(refusal);
        }
        let (id, now) = ((self.principal.clone(), key.name.clone()), self.now.cluster);
        if let Some(name) = self.keys.get_mut(&id) {
            if key.number < name.oldest() {
                return CommandResponse::Refused(Refusal::KeyExpired { oldest: name.oldest() });
            }
            match name.answers.get(&key.number).cloned() {
                Some((digest, answer)) if digest == key.digest => {
                    name.use_now(now);
                    return CommandResponse::clone(&answer);
                }
                Some(_) => return CommandResponse::Refused(Refusal::Conflict { message: "".into() }),
                None => {}
            }
        } else if self.keys.len() >= NAMES_MAX {
            return CommandResponse::Refused(Refusal::Busy { message: "".into() });
        }
        let answer = self.command(command);
        match &answer {
            // A claim that waits is proposed again under the same key until it finds something.
            CommandResponse::Claimed(claimed) if claimed.is_empty() => return answer,
            // An edit is made again, and proposed under the same key.
            CommandResponse::Refused(Refusal::Changed { .. } | Refusal::EnvironmentGone) => return answer,
            _ => {}
        }
        let is_single = self.level >= FeatureLevel(9) && key.number == 0 && !self.keys.contains_key(&id);
        let name = self.keys.entry(id).or_default();
        name.is_single = is_single;
        name.use_now(now);
        name.keep(key, &answer);
        answer
    }

    /// The names that have been unused longest are dropped first.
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
