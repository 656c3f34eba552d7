//! Compares the work of two specs that have the same unique key.

use super::{
    FUNCTION_KIND_PREFIX, KIND_PYTHON, OpSpec, Payload, Spec,
    derived_key::{CALL_PREFIX, is_derived, may_be_call_key},
    is_command,
};

/// The members of a command's arguments that limit the command without changing what it does.
const COMMAND_LIMITS: [&str; 2] = ["\"timeout_s\":", "\"max_ram_mb\":"];
/// How a command's arguments introduce their first variable.
const VARIABLES_START: &str = "\"env\":{\"";

const DJANGO_KEY_PREFIX: &str = "django:";

impl Spec {
    /// Returns whether the specs have the same kinds in the same order, however many ops each kind takes.
    pub fn has_kinds_of(&self, other: &Self) -> bool {
        let [ours, theirs] = [self, other].map(|spec| {
            let mut kinds: Vec<&str> = spec.ops.iter().map(|op| &*op.kind).collect();
            kinds.dedup_by(|a, b| is_same_kind(a, b));
            kinds
        });
        self.is_identified_by_key(other)
            || (ours.len() == theirs.len() && ours.iter().zip(theirs).all(|(a, b)| is_same_kind(a, b)))
    }

    /// Returns whether the specs run the same thing, whatever their limits and other settings are.
    pub fn has_work_of(&self, other: &Self) -> bool {
        self.ops.len() == other.ops.len() && (0..self.ops.len()).all(|op| self.has_op_of(other, op))
    }

    /// Like [`Self::has_work_of`], for another user's spec. Variables never match, or a user could guess their values.
    pub fn has_public_work_of(&self, other: &Self) -> bool {
        self.has_work_of(other) && (self.is_identified_by_key(other) || !self.has_variables())
    }

    fn has_variables(&self) -> bool {
        let sets_some = |op: &OpSpec| matches!(&op.payload, Payload::Args(args) if args.0.contains(VARIABLES_START));
        self.environment.is_some() || self.ops.iter().any(|op| is_command(&op.kind) && sets_some(op))
    }

    /// Like [`Self::has_work_of`], for one op that both specs have.
    pub fn has_op_of(&self, other: &Self, op: usize) -> bool {
        let is_django_task = self.unique.as_deref().is_some_and(|key| key.starts_with(DJANGO_KEY_PREFIX));
        self.is_identified_by_key(other)
            || (self.environment == other.environment && is_same_op(&self.ops[op], &other.ops[op], is_django_task))
    }

    /// Returns the unique key, if a client has derived it from a call.
    pub fn call_key(&self) -> Option<&str> {
        let key = self.unique.as_deref()?;
        let is_call = || self.ops.iter().all(|op| is_function(&op.kind));
        key.strip_prefix(CALL_PREFIX).or_else(|| is_call().then_some(key)).filter(|key| may_be_call_key(key))
    }

    /// A derived key or a revision stands for the work, and ignores differences such as the variables of a session.
    fn is_identified_by_key(&self, other: &Self) -> bool {
        let is_call = |spec: &Self| spec.ops.iter().all(|op| is_function(&op.kind));
        let is_digest = |key: &str| is_derived(key) || (may_be_call_key(key) && is_call(self) && is_call(other));
        self.unique.as_deref().is_some_and(is_digest) || (self.revision.is_some() && self.revision == other.revision)
    }
}

fn is_function(kind: &str) -> bool {
    kind == KIND_PYTHON || kind.starts_with(FUNCTION_KIND_PREFIX)
}

fn is_same_kind(a: &str, b: &str) -> bool {
    let has_generic_kind = [a, b].contains(&KIND_PYTHON) && is_function(a) && is_function(b);
    a == b || (is_command(a) && is_command(b)) || has_generic_kind
}

fn is_same_op(a: &OpSpec, b: &OpSpec, is_django_task: bool) -> bool {
    is_same_kind(&a.kind, &b.kind)
        && match (&a.payload, &b.payload) {
            (Payload::Args(ours), Payload::Args(theirs)) if is_command(&a.kind) => {
                without_limits(&ours.0).eq(without_limits(&theirs.0))
            }
            (Payload::Args(ours), Payload::Args(theirs)) if is_django_task => {
                without_enqueue_time(&ours.0) == without_enqueue_time(&theirs.0)
            }
            (ours, theirs) => ours == theirs,
        }
}

/// The Django backend ends each call with the time at which it was enqueued.
fn without_enqueue_time(call: &str) -> &str {
    call.rsplit_once("\"enqueued_at\":").map_or(call, |(rest, _)| rest)
}

/// Splits a command's arguments, which the API stores as compact JSON. This needs no parser, because a string cannot
/// contain an unescaped quote, and the values of variables are never numbers.
fn without_limits(args: &str) -> impl Iterator<Item = &str> {
    let is_number = |value: &str| value.starts_with(|first: char| first.is_ascii_digit());
    let is_limit = move |part: &str| COMMAND_LIMITS.iter().any(|name| part.strip_prefix(name).is_some_and(is_number));
    let members = args.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')).unwrap_or(args);
    members.split(',').filter(move |part| !is_limit(part))
}
