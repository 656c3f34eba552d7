//! Stores responses by idempotency key and returns them when a request is retried.

use raftq_types::{
    applied::Answer, command::Key, feature_level::FeatureLevel, ids::ClusterMs, limits, refusal::Refusal,
};

use crate::{
    rows::{KeySlot, Row, RowKey, SingleKey},
    state::{idempotency_keys::slot_of, single_use_keys::Place},
    step::Step,
};

/// The result of an idempotency key lookup.
pub enum Seen {
    First,
    Answered(Answer),
    Refused(Refusal),
}

/// Looks up the stored response for this key.
pub fn look_up(step: &Step, key: &Key) -> Seen {
    let Some(known) = step.state.keys.known(&step.principal, &key.name) else { return look_up_single(step, key) };
    if let Err(refusal) = limits::check_key_number(key) {
        return Seen::Refused(refusal);
    }
    if key.number > known.highest {
        return Seen::First;
    }
    if known.highest - key.number >= limits::KEY_ANSWERS {
        return Seen::Refused(Refusal::KeyExpired { oldest: known.highest - (limits::KEY_ANSWERS - 1) });
    }
    match step.read(&slot(step, key)) {
        Some(Row::KeySlot(kept)) if kept.number == key.number => repeat(key, *kept),
        _ => Seen::First,
    }
}

/// Looks up a key whose name is not a regular idempotency name.
fn look_up_single(step: &Step, key: &Key) -> Seen {
    if let Err(refusal) = limits::check_key(key) {
        return Seen::Refused(refusal);
    }
    if key.number == 0
        && let Some((_, single)) = single(step, key)
    {
        return repeat(key, KeySlot::from(*single));
    }
    let has_room = step.state.keys.names() < limits::KEY_NAMES_MAX || free_place(step, key).is_some();
    if has_room { Seen::First } else { Seen::Refused(too_many_names()) }
}

/// Returns the stored entry if the key's name is a single-use name.
fn single(step: &Step, key: &Key) -> Option<(Place, Box<SingleKey>)> {
    let place = step.state.single_keys.find(&step.principal, &key.name)?;
    let Some(Row::SingleKey(single)) = step.read(&place.row()) else { panic!("a single name has its row") };
    (single.principal == step.principal && single.name == key.name).then_some((place, single))
}

/// Returns the location for a new name, if the name can be stored as a single-use name.
fn free_place(step: &Step, key: &Key) -> Option<Place> {
    let singles = &step.state.single_keys;
    let may_be = step.state.level >= FeatureLevel(9) && key.number == 0 && singles.has_room();
    let is_free = may_be && singles.find(&step.principal, &key.name).is_none();
    is_free.then(|| Place::of(&step.principal, &key.name, step.now()))?
}

fn repeat(key: &Key, kept: KeySlot) -> Seen {
    if kept.digest == key.digest {
        return Seen::Answered(kept.answer);
    }
    let message = format!("idempotency key {}/{} was used for another request; use a new number", key.name, key.number);
    Seen::Refused(Refusal::Conflict { message: message.into() })
}

fn too_many_names() -> Refusal {
    let message = "too many idempotency names are in use; repeat under a name that is known, or wait";
    Refusal::Busy { message: message.into() }
}

/// Stores the response for a key.
///
/// Three responses are not final and are not stored, because the API proposes the command again with the same key: an
/// empty claim, an edit of a job that has changed, and a submission whose environment was evicted.
pub fn keep(step: &mut Step, key: &Key, answer: &Answer) {
    match answer {
        Answer::Claimed(claimed) if claimed.is_empty() => return,
        Answer::Refused(Refusal::Changed { .. } | Refusal::EnvironmentGone) => return,
        _ => {}
    }
    let kept = KeySlot { number: key.number, digest: key.digest, index: step.index, answer: answer.clone() };
    if step.state.keys.known(&step.principal, &key.name).is_none() {
        if let Some(place) = free_place(step, key) {
            let (principal, name) = (step.principal.clone(), key.name.clone());
            let single = SingleKey { principal, name, digest: kept.digest, answer: kept.answer };
            return keep_single(step, place, Box::new(single));
        }
        if let Some((place, first)) = single(step, key) {
            drop_single(step, place);
            keep_ordinary(step, key, KeySlot::from(*first), place.used());
        }
    }
    keep_ordinary(step, key, kept, step.now());
}

fn keep_ordinary(step: &mut Step, key: &Key, kept: KeySlot, used: ClusterMs) {
    let number = kept.number;
    step.state.changes.put(slot_of(&step.principal, &key.name, number), Row::KeySlot(Box::new(kept)));
    note_number(step, key, number, used);
}

fn note_number(step: &mut Step, key: &Key, number: u64, used: ClusterMs) {
    if let Some(row) = step.state.keys.note(&step.principal, &key.name, number, used) {
        step.state.changes.put(RowKey::KeyName(step.principal.clone(), key.name.clone()), row);
    }
}

fn keep_single(step: &mut Step, place: Place, single: Box<SingleKey>) {
    step.state.single_keys.insert(place);
    step.state.changes.put(place.row(), Row::SingleKey(single));
}

fn drop_single(step: &mut Step, place: Place) {
    step.state.single_keys.remove(place);
    step.state.changes.delete(place.row());
}

/// Retains the name for another 15 minutes. A retry is also a use. Otherwise, a request that a client retries for
/// longer than that would be applied twice.
pub fn note_use(step: &mut Step, key: &Key) {
    let now = step.now();
    let Some((before, single)) = single(step, key) else { return note_number(step, key, key.number, now) };
    if let Some(place) = Place::of(&step.principal, &key.name, now).filter(|place| *place != before) {
        drop_single(step, before);
        keep_single(step, place, single);
    }
}

fn slot(step: &Step, key: &Key) -> RowKey {
    slot_of(&step.principal, &key.name, key.number)
}
