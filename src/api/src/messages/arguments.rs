//! A function's arguments by name, which stand in for the parameters of a job that has none, as in Python's `map`.

use std::collections::BTreeMap;

use raftq_types::job::{KIND_SLEEP, Payload, Spec, is_command};
use serde::Serialize;
use serde_json::value::RawValue;

use crate::spec::python_call::PythonCall;

/// Each level is parsed again, so deeper values stay as they are.
const DEPTH_MAX: usize = 8;
const SECRET_WORDS: [&str; 7] = ["password", "passwd", "secret", "token", "apikey", "authorization", "credential"];

#[derive(Serialize)]
#[serde(untagged)]
pub(super) enum Argument<'j> {
    Object(Arguments<'j>),
    Other(&'j RawValue),
}

type Arguments<'j> = BTreeMap<String, Argument<'j>>;

/// A sole positional argument is named `argument`, or by its fields if it has any. Several are numbered from 1.
pub(super) fn arguments(spec: &Spec) -> Option<Arguments<'_>> {
    let is_function = |kind: &str| !is_command(kind) && kind != KIND_SLEEP;
    let op = spec.ops.first().filter(|op| spec.params.is_none() && is_function(&op.kind))?;
    let Payload::Args(json) = &op.payload else { return None };
    let PythonCall { positional, keywords } = PythonCall::of(op).or_else(|| {
        Some(PythonCall { positional: vec![serde_json::from_str(&json.0).ok()?], keywords: BTreeMap::new() })
    })?;

    let mut named: Arguments<'_> = match positional[..] {
        [only] => match read(only, 0) {
            Argument::Object(fields) => fields,
            other @ Argument::Other(_) => [("argument".to_owned(), other)].into(),
        },
        _ => (1_usize..).zip(positional).map(|(number, value)| (format!("argument{number}"), read(value, 0))).collect(),
    };
    named.extend(read_members(keywords, 0));
    named.retain(|_, value| !matches!(value, Argument::Other(json) if json.get() == "null"));
    Some(named).filter(|named| !named.is_empty())
}

/// Returns whether titles and lists omit this argument's value, because they appear on shared screens.
pub(super) fn is_secret(name: &str, json: &str) -> bool {
    // Neither a `tokenizer` nor a count such as `max_tokens` is a secret.
    let name = name.to_lowercase().replace("tokeniz", "").replace("tokenise", "");
    let is_number = json.starts_with(|first: char| first.is_ascii_digit() || first == '-');
    let letters = if is_number { name.replace("tokens", "") } else { name }.replace(['_', '-'], "");
    SECRET_WORDS.iter().any(|word| letters.contains(word))
}

fn read(json: &RawValue, depth: usize) -> Argument<'_> {
    let members = (depth < DEPTH_MAX).then(|| serde_json::from_str::<BTreeMap<String, &RawValue>>(json.get()));
    let Some(Ok(members)) = members else { return Argument::Other(json) };

    // The Python client wraps a value that it has converted to JSON, such as a dataclass.
    let is_wrapped = members.get("$raftq").is_some_and(|tag| tag.get() == r#""typed""#);
    match members.get("value").copied().filter(|_| is_wrapped) {
        Some(value) => read(value, depth + 1),
        None => Argument::Object(read_members(members, depth + 1)),
    }
}

fn read_members(members: BTreeMap<String, &RawValue>, depth: usize) -> Arguments<'_> {
    let shown = members.into_iter().filter(|(name, value)| !is_secret(name, value.get()));
    shown.map(|(name, value)| (name, read(value, depth))).collect()
}
