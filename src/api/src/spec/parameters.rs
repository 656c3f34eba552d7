//! Keeps a row's `params` true through an edit, because its results are shown under them (docs/reference/tables.md,
//! Editing rows).
//!
//! A job has only its finished command, and not the template. So an edit can change anything, provided that a job that
//! received a parameter's value still receives it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
};

use raftq_types::{
    job::{Payload, Spec, is_command},
    refusal::Refusal,
};
use serde_json::{Value, value::RawValue};

use super::exec_args::ExecArgs;

/// The prefix keeps a column such as `PATH` or `LD_PRELOAD` from changing how the command runs.
pub const VARIABLE_PREFIX: &str = "RAFTQ_PARAM_";

/// The parameters by name.
type Row = BTreeMap<String, Parameter>;

struct Parameter {
    written: String,
    /// The spelling that a JSON library gives the value, such as `0.001` for the number `1e-3`.
    canonical: String,
}

/// What a job receives.
#[derive(Default, PartialEq)]
struct Work {
    /// The command, the input files and the like.
    texts: Vec<String>,
    /// The variables of the parameters.
    variables: BTreeMap<String, String>,
}

/// Returns a variable name that every shell accepts. Case is preserved, because `T` and `t` can both be columns.
pub fn variable_name(column: &str) -> String {
    let mut name = VARIABLE_PREFIX.to_owned();
    for char in column.chars() {
        match char {
            _ if char.is_ascii_alphanumeric() => name.push(char),
            _ if char.is_ascii() => name.push('_'),
            _ => write!(name, "u{:04x}", u32::from(char)).expect("a string can grow"),
        }
    }
    name
}

/// Returns the new values of those variables in `env` whose parameters a patch sets.
pub(super) fn changed_variables(env: &RawValue, patched: &RawValue) -> BTreeMap<String, String> {
    let env: BTreeMap<String, &RawValue> = serde_json::from_str(env.get()).unwrap_or_default();
    let variables = read_row(patched.get()).into_iter().map(|(name, value)| (variable_name(&name), value.written));
    variables.filter(|(name, _)| env.contains_key(name)).collect()
}

/// Rejects an edit after which the job would run with other values than its `params`. `patched` is the patch's `params`.
pub(super) fn check_edit(old: &Spec, new: &Spec, patched: Option<&RawValue>) -> Result<(), Refusal> {
    let (Some(old_params), Some(new_params)) = (&old.params, &new.params) else { return Ok(()) };
    let old_work = Work::of(old);
    let new_work = Work::of(new);
    if old_work == new_work && patched.is_none() {
        return Ok(());
    }

    let old_row = read_row(&old_params.0);
    let new_row = read_row(&new_params.0);
    let stated = patched.map_or_default(|patched| read_row(patched.get()));
    // A text that the edit leaves alone, such as a directory, must not stand in for a value that the command has lost.
    let removed = old_work.texts_without(&new_work);
    let added = new_work.texts_without(&old_work);
    let old_texts = old_work.texts.join("\n");
    let new_texts = new_work.texts.join("\n");
    let mut uses = BTreeMap::<&str, usize>::new();

    for (name, value) in &new_row {
        let Some(old_value) = old_row.get(name) else { continue };
        let variable = variable_name(name);
        let is_changed = value.canonical != old_value.canonical;
        let new_variable = new_work.variables.get(&variable);
        if let Some(text) = new_variable.filter(|_| is_changed || new_variable != old_work.variables.get(&variable))
            && ![&value.written, &value.canonical].contains(&text)
        {
            return Err(mismatch_error(name, value));
        }

        // Restating a value confirms it, as for a script that reads the variable.
        let is_confirmed = stated.contains_key(name) && !is_changed;
        let (before, after) = if is_changed { (&old_texts, &new_texts) } else { (&removed, &added) };
        if is_confirmed || count_words(after, &variable, 1) > 0 {
            continue;
        }

        // Two parameters with the same value need two occurrences.
        let wanted = uses.entry(value.canonical.as_str()).or_default();
        let was_passed = old_value.count_in(before, *wanted + 1) > *wanted || count_words(before, &variable, 1) > 0;
        *wanted += usize::from(was_passed);
        if was_passed && !value.written.is_empty() && value.count_in(after, *wanted) < *wanted {
            return Err(mismatch_error(name, value));
        }
    }
    Ok(())
}

fn mismatch_error(name: &str, value: &Parameter) -> Refusal {
    let value: String = value.written.chars().take(40).collect();
    let message = format!(
        "the job's results would be shown under {name}={value}, but the edited job would not receive that value; pass \
         it to the job, or state the value that the job runs with, as in `raftq edit --set params.{name}=VALUE`"
    );
    Refusal::invalid("params", message)
}

/// Omits the parameters that are null.
fn read_row(json: &str) -> Row {
    let members: BTreeMap<String, &RawValue> = serde_json::from_str(json).unwrap_or_default();
    members.into_iter().filter_map(|(name, value)| Some((name, Parameter::read(value)?))).collect()
}

impl Parameter {
    fn read(json: &RawValue) -> Option<Self> {
        match serde_json::from_str(json.get()).ok()? {
            Value::Null => None,
            Value::String(text) => Some(Self { written: text.clone(), canonical: text }),
            other => Some(Self { written: json.get().to_owned(), canonical: other.to_string() }),
        }
    }

    fn count_in(&self, text: &str, max: usize) -> usize {
        count_words(text, &self.written, max).max(count_words(text, &self.canonical, max))
    }
}

impl Work {
    fn of(spec: &Spec) -> Self {
        let mut work = Self::default();
        for op in &spec.ops {
            match &op.payload {
                Payload::Args(json) if is_command(&op.kind) => {
                    work.add_command(serde_json::from_str(&json.0).unwrap_or_default());
                }
                Payload::Args(json) => work.texts.push(json.0.to_string()),
                Payload::Text(text) => work.texts.push(text.to_string()),
                Payload::Binary(_) => {}
            }
        }
        work
    }

    fn add_command(&mut self, command: ExecArgs) {
        let ExecArgs { argv, shell, cwd, env, stdin_file, env_file, .. } = command;
        self.texts.extend([argv.map(|words| words.join(" ")), shell, cwd, stdin_file, env_file].into_iter().flatten());
        for (name, value) in env.unwrap_or_default() {
            if name.starts_with(VARIABLE_PREFIX) {
                self.variables.insert(name, value);
            } else {
                self.texts.push(format!("{name}={value}"));
            }
        }
    }

    fn texts_without(&self, other: &Self) -> String {
        let others: BTreeSet<&String> = other.texts.iter().collect();
        self.texts.iter().filter(|text| !others.contains(text)).map(String::as_str).collect::<Vec<_>>().join("\n")
    }
}

/// Counts up to `max` occurrences that are not part of a longer word or number. `1` is in `run1`, but not in `0.1`.
fn count_words(text: &str, word: &str, max: usize) -> usize {
    let (Some(first), Some(last)) = (word.chars().next(), word.chars().next_back()) else { return 0 };
    let is_whole = |(at, _): &(usize, &str)| {
        !continues(first, text[..*at].chars().rev()) && !continues(last, text[at + word.len()..].chars())
    };
    text.match_indices(word).filter(is_whole).take(max).count()
}

/// Returns whether the characters beyond one end of a word belong to it.
fn continues(end: char, mut beyond: impl Iterator<Item = char>) -> bool {
    match beyond.next() {
        Some('.') if end.is_ascii_digit() => beyond.next().is_some_and(|next| next.is_ascii_digit()),
        Some(next) if end.is_ascii_digit() => next.is_ascii_digit(),
        Some(next) => end.is_alphabetic() && next.is_alphabetic(),
        None => false,
    }
}
