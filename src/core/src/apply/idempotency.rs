//! Stores responses by idempotency key and returns them when a request is retried.
//!
//! A key consists of a name and a number. A *regular* name has a ring of responses for its most recent numbers
//! ([`crate::state::idempotency_keys`]). Many clients use each name only once, with number 0, so such a *single-use*
//! name has a cheaper form ([`crate::state::single_use_keys`]) until it is used with another number.

use raftq_types::{
    applied::CommandResponse,
    command::IdempotencyKey,
    ids::ClusterMs,
    limits,
    refusal::{Refusal, StateCause},
};

use crate::{
    context::ApplyContext,
    rows::{SingleUseKey, StoredResponse, keys},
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
    let Some(name_state) = context.state.keys.get(&context.principal, &key.name) else {
        return find_single_use_response(context, key);
    };
    if let Err(refusal) = limits::check_key_number(key) {
        return KeyLookup::Rejected(refusal);
    }

    // Clients count upward, so most requests are recognized as new without a read.
    let highest = name_state.highest;
    if key.number > highest {
        return KeyLookup::New;
    }

    // The ring may have overwritten the response, so treating the request as new could apply it twice.
    if highest - key.number >= limits::KEY_ANSWERS {
        return KeyLookup::Rejected(Refusal::KeyExpired { oldest: highest - (limits::KEY_ANSWERS - 1) });
    }

    // Concurrent requests arrive in any order, so the slot can be empty or still belong to an older number.
    match context.read(response_row_key(&context.principal, &key.name, key.number)) {
        Some(stored) if stored.number == key.number => replay_or_conflict(key, *stored),
        _ => KeyLookup::New,
    }
}

/// Stores the response for a key, if the response is final.
pub fn store_response(context: &mut ApplyContext, key: &IdempotencyKey, response: &CommandResponse) {
    if !is_final(response) {
        return;
    }
    let response = response.clone().for_level(context.state.rules());

    let is_regular = context.state.keys.get(&context.principal, &key.name).is_some();
    if !is_regular {
        if let Some(location) = free_single_use_location(context, key) {
            let principal = context.principal.clone();
            let entry = SingleUseKey { principal, name: key.name.clone(), digest: key.digest, answer: response };
            return store_single_use(context, location, Box::new(entry));
        }
        promote_single_use(context, key);
    }

    let stored = StoredResponse { number: key.number, digest: key.digest, index: context.index, answer: response };
    store_regular(context, key, stored, context.now());
}

/// Retains the name for another 15 minutes. A retry is also a use. Otherwise, a request that a client retries for
/// longer than that would be applied twice.
pub fn record_use(context: &mut ApplyContext, key: &IdempotencyKey) {
    let now = context.now();
    let Some((old_location, entry)) = find_single_use(context, key) else {
        return record_number(context, key, key.number, now);
    };

    // The row of a single-use name is keyed by the time of its last use, so it has to move.
    if let Some(new_location) = KeyLocation::new(&context.principal, &key.name, now)
        && new_location != old_location
    {
        remove_single_use(context, old_location);
        store_single_use(context, new_location, entry);
    }
}

/// Returns false if the node proposes the command again with the same key: after an empty claim, an edit of a job that
/// has changed, a submission whose environment was evicted, and a request that found the entry's budget spent.
fn is_final(response: &CommandResponse) -> bool {
    match response {
        CommandResponse::Claimed(grants) if grants.is_empty() => false,
        CommandResponse::Refused(Refusal::Changed { .. } | Refusal::EnvironmentGone) => false,
        _ => !response.has_not_begun(),
    }
}

fn replay_or_conflict(key: &IdempotencyKey, stored: StoredResponse) -> KeyLookup {
    if stored.digest == key.digest {
        return KeyLookup::Replay(stored.answer);
    }
    KeyLookup::Rejected(StateCause::IdempotencyKeyReused { name: (&*key.name).into(), number: key.number }.into())
}

fn store_regular(context: &mut ApplyContext, key: &IdempotencyKey, stored: StoredResponse, used_at: ClusterMs) {
    let number = stored.number;
    context.state.changes.put(response_row_key(&context.principal, &key.name, number), Box::new(stored));
    record_number(context, key, number, used_at);
}

fn record_number(context: &mut ApplyContext, key: &IdempotencyKey, number: u64, used_at: ClusterMs) {
    if let Some(row) = context.state.keys.record_use(&context.principal, &key.name, number, used_at) {
        context.state.changes.put(keys::KeyName(context.principal.clone(), key.name.clone()), row);
    }
}

/// Looks up a key whose name is single-use or unknown.
fn find_single_use_response(context: &ApplyContext, key: &IdempotencyKey) -> KeyLookup {
    if let Err(refusal) = limits::check_key(key) {
        return KeyLookup::Rejected(refusal);
    }
    if key.number == 0
        && let Some((_, entry)) = find_single_use(context, key)
    {
        return replay_or_conflict(key, StoredResponse::from(*entry));
    }

    // Check the capacity for the response first, because a command that has run cannot be rejected.
    let has_capacity =
        context.state.keys.name_count() < limits::KEY_NAMES_MAX || free_single_use_location(context, key).is_some();
    if has_capacity { KeyLookup::New } else { KeyLookup::Rejected(StateCause::TooManyIdempotencyNames.into()) }
}

/// Returns the stored entry if the key's name is a single-use name.
fn find_single_use(context: &ApplyContext, key: &IdempotencyKey) -> Option<(KeyLocation, Box<SingleUseKey>)> {
    let location = context.state.single_keys.find(&context.principal, &key.name)?;
    let entry = context.read(location.row_key()).expect("a single-use name has a row");

    // Memory holds only a fingerprint, which can belong to another name.
    (entry.principal == context.principal && entry.name == key.name).then_some((location, entry))
}

/// Returns the location for a new name, if the name can be stored as a single-use name.
fn free_single_use_location(context: &ApplyContext, key: &IdempotencyKey) -> Option<KeyLocation> {
    let names = &context.state.single_keys;
    let is_eligible = context.state.rules().single_use_keys && key.number == 0 && names.has_capacity();
    if !is_eligible || names.find(&context.principal, &key.name).is_some() {
        return None;
    }
    KeyLocation::new(&context.principal, &key.name, context.now())
}

/// Turns a single-use name into a regular name, so that a retry of number 0 still finds its response.
fn promote_single_use(context: &mut ApplyContext, key: &IdempotencyKey) {
    if let Some((location, entry)) = find_single_use(context, key) {
        remove_single_use(context, location);
        store_regular(context, key, StoredResponse::from(*entry), location.last_used());
    }
}

fn store_single_use(context: &mut ApplyContext, location: KeyLocation, entry: Box<SingleUseKey>) {
    context.state.single_keys.insert(location);
    context.state.changes.put(location.row_key(), entry);
}

fn remove_single_use(context: &mut ApplyContext, location: KeyLocation) {
    context.state.single_keys.remove(location);
    context.state.changes.delete(location.row_key());
}
