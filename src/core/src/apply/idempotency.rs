//! Stores responses by idempotency key and returns them when a request is retried.

use raftq_types::{
    applied::CommandResponse,
    command::IdempotencyKey,
    ids::ClusterMs,
    limits,
    refusal::{Refusal, StateCause},
};

use crate::{
    context::ApplyContext,
    rows::{Row, RowKey, SingleUseKey, StoredResponse},
    state::{idempotency_keys::response_row_key, single_use_keys::KeyLocation},
};

/// The result of an idempotency key lookup.
pub enum KeyLookup {
    New,
    Replay(CommandResponse),
    Rejected(Refusal),
}

/// Looks up the stored response for this key.
pub fn find_response(context: &ApplyContext, key: &IdempotencyKey) -> KeyLookup {
    let Some(known) = context.state.keys.get(&context.principal, &key.name) else {
        return check_single_use(context, key);
    };
    if let Err(refusal) = limits::check_key_number(key) {
        return KeyLookup::Rejected(refusal);
    }
    if key.number > known.highest {
        return KeyLookup::New;
    }
    if known.highest - key.number >= limits::KEY_ANSWERS {
        return KeyLookup::Rejected(Refusal::KeyExpired { oldest: known.highest - (limits::KEY_ANSWERS - 1) });
    }
    match context.read(&slot(context, key)) {
        Some(Row::KeySlot(stored)) if stored.number == key.number => replay_or_conflict(key, *stored),
        _ => KeyLookup::New,
    }
}

/// Looks up a key whose name is not a regular idempotency name.
fn check_single_use(context: &ApplyContext, key: &IdempotencyKey) -> KeyLookup {
    if let Err(refusal) = limits::check_key(key) {
        return KeyLookup::Rejected(refusal);
    }
    if key.number == 0
        && let Some((_, single)) = find_single_use(context, key)
    {
        return replay_or_conflict(key, StoredResponse::from(*single));
    }
    let has_capacity =
        context.state.keys.name_count() < limits::KEY_NAMES_MAX || free_single_use_location(context, key).is_some();
    if has_capacity { KeyLookup::New } else { KeyLookup::Rejected(StateCause::TooManyIdempotencyNames.into()) }
}

/// Returns the stored entry if the key's name is a single-use name.
fn find_single_use(context: &ApplyContext, key: &IdempotencyKey) -> Option<(KeyLocation, Box<SingleUseKey>)> {
    let place = context.state.single_keys.find(&context.principal, &key.name)?;
    let Some(Row::SingleKey(single)) = context.read(&place.row_key()) else { panic!("a single name has its row") };
    (single.principal == context.principal && single.name == key.name).then_some((place, single))
}

/// Returns the location for a new name, if the name can be stored as a single-use name.
fn free_single_use_location(context: &ApplyContext, key: &IdempotencyKey) -> Option<KeyLocation> {
    let singles = &context.state.single_keys;
    let may_be = context.state.rules().single_use_keys && key.number == 0 && singles.has_capacity();
    let is_free = may_be && singles.find(&context.principal, &key.name).is_none();
    is_free.then(|| KeyLocation::new(&context.principal, &key.name, context.now()))?
}

fn replay_or_conflict(key: &IdempotencyKey, stored: StoredResponse) -> KeyLookup {
    if stored.digest == key.digest {
        return KeyLookup::Replay(stored.answer);
    }
    KeyLookup::Rejected(StateCause::IdempotencyKeyReused { name: (&*key.name).into(), number: key.number }.into())
}

/// Stores the response for a key.
///
/// Four responses are not final and are not stored, because the node proposes the command again with the same key: an
/// empty claim, an edit of a job that has changed, a submission whose environment was evicted, and a request that found
/// the entry's budget spent.
pub fn store_response(context: &mut ApplyContext, key: &IdempotencyKey, answer: &CommandResponse) {
    match answer {
        CommandResponse::Claimed(claimed) if claimed.is_empty() => return,
        CommandResponse::Refused(Refusal::Changed { .. } | Refusal::EnvironmentGone) => return,
        _ if answer.has_not_begun() => return,
        _ => {}
    }
    let answer = answer.clone().for_level(context.state.rules());
    let stored = StoredResponse { number: key.number, digest: key.digest, index: context.index, answer };
    if context.state.keys.get(&context.principal, &key.name).is_none() {
        if let Some(place) = free_single_use_location(context, key) {
            let principal = context.principal.clone();
            let name = key.name.clone();
            let single = SingleUseKey { principal, name, digest: stored.digest, answer: stored.answer };
            return store_single_use(context, place, Box::new(single));
        }
        if let Some((place, first)) = find_single_use(context, key) {
            remove_single_use(context, place);
            store_regular(context, key, StoredResponse::from(*first), place.last_used());
        }
    }
    store_regular(context, key, stored, context.now());
}

fn store_regular(context: &mut ApplyContext, key: &IdempotencyKey, stored: StoredResponse, used: ClusterMs) {
    let number = stored.number;
    context.state.changes.put(response_row_key(&context.principal, &key.name, number), Row::KeySlot(Box::new(stored)));
    record_number(context, key, number, used);
}

fn record_number(context: &mut ApplyContext, key: &IdempotencyKey, number: u64, used: ClusterMs) {
    if let Some(row) = context.state.keys.record_use(&context.principal, &key.name, number, used) {
        context.state.changes.put(RowKey::KeyName(context.principal.clone(), key.name.clone()), row);
    }
}

fn store_single_use(context: &mut ApplyContext, place: KeyLocation, single: Box<SingleUseKey>) {
    context.state.single_keys.insert(place);
    context.state.changes.put(place.row_key(), Row::SingleKey(single));
}

fn remove_single_use(context: &mut ApplyContext, place: KeyLocation) {
    context.state.single_keys.remove(place);
    context.state.changes.delete(place.row_key());
}

/// Retains the name for another 15 minutes. A retry is also a use. Otherwise, a request that a client retries for
/// longer than that would be applied twice.
pub fn record_use(context: &mut ApplyContext, key: &IdempotencyKey) {
    let now = context.now();
    let Some((before, single)) = find_single_use(context, key) else {
        return record_number(context, key, key.number, now);
    };
    if let Some(place) = KeyLocation::new(&context.principal, &key.name, now).filter(|place| *place != before) {
        remove_single_use(context, before);
        store_single_use(context, place, single);
    }
}

fn slot(context: &ApplyContext, key: &IdempotencyKey) -> RowKey {
    response_row_key(&context.principal, &key.name, key.number)
}
