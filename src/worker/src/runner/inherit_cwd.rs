//! Passes a command's directory and user on to the jobs that it submits. A child job that specifies no directory runs
//! in its parent's directory, as it would if the command had started it directly.
//!
//! The directory is passed as an environment variable of the op, which applies unless the op has a `cwd`.

use std::{fmt, path::Path};

use raftq_api::spec::exec_args::SUBMIT_DIR;
use raftq_types::job::is_command;
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{MapAccess, Visitor},
};
use serde_json::value::{RawValue, to_raw_value};

const FAILURE_COMMAND: &str = "on_failure_run";

/// Adjusts the spec of a job that a command submits. If the parent job specifies a user, every command of the new job
/// gets the same user, so that submitting a job cannot be used to switch users. As with tokens that specify a user,
/// `on_failure_run` is allowed only if the job has another command.
pub fn inherit_from_parent(spec: &str, directory: &Path, run_as: Option<&str>) -> String {
    let placed = with_submit_dir(spec, directory);
    // The queue rejects an unparsable spec, whichever user it specifies.
    run_as.and_then(|user| with_user(&placed, user)).unwrap_or(placed)
}

fn with_user(spec: &str, user: &str) -> Option<String> {
    let mut has_command = false;
    let updated_spec = with_each_op(spec, |op| {
        has_command |= set_user(op, user)?;
        Some(())
    })?;
    let mut job: OrderedObject = serde_json::from_str(&updated_spec).ok()?;
    if has_command || job.value(FAILURE_COMMAND).is_none() {
        return Some(updated_spec);
    }
    job.set(FAILURE_COMMAND, &())?;
    serde_json::to_string(&job).ok()
}

/// Adds the directory to each command op that has none. An unparsable spec is returned unchanged, and the queue reports
/// the error.
fn with_submit_dir(spec: &str, directory: &Path) -> String {
    let directory = directory.to_str().filter(|directory| *directory != "/");
    let placed = directory.and_then(|directory| with_each_op(spec, |op| set_submit_dir(op, directory)));
    placed.unwrap_or_else(|| spec.to_owned())
}

fn with_each_op(spec: &str, mut change: impl FnMut(&mut OrderedObject) -> Option<()>) -> Option<String> {
    let mut job: OrderedObject = serde_json::from_str(spec).ok()?;
    match job.value("ops") {
        Some(ops) => {
            let mut ops: Vec<OrderedObject> = serde_json::from_str(ops.get()).ok()?;
            ops.iter_mut().try_for_each(&mut change)?;
            job.set("ops", &ops)?;
        }
        None => change(&mut job)?,
    }
    serde_json::to_string(&job).ok()
}

/// `None` if a field has the wrong type.
fn set_submit_dir(op: &mut OrderedObject, directory: &str) -> Option<()> {
    if let Some(args) = op.value("args") {
        // The long form with `args`, which any kind of op may have.
        if op.value("kind").is_some_and(|kind| kind.get() == r#""exec""#) {
            let mut args: OrderedObject = serde_json::from_str(args.get()).ok()?;
            set_submit_dir(&mut args, directory)?;
            op.set("args", &args)?;
        }
        return Some(());
    }

    let is_command = op.value("argv").or(op.value("shell")).is_some();
    if is_command && op.value("cwd").is_none() {
        let mut env =
            op.value("env").map_or(Some(OrderedObject::default()), |env| serde_json::from_str(env.get()).ok())?;
        if env.value(SUBMIT_DIR).is_none() {
            env.set(SUBMIT_DIR, &directory)?;
            op.set("env", &env)?;
        }
    }
    Some(())
}

/// Returns whether the op is a command. `None` if a field has the wrong type.
fn set_user(op: &mut OrderedObject, user: &str) -> Option<bool> {
    let kind = op.value("kind").and_then(|kind| serde_json::from_str::<String>(kind.get()).ok());
    let has_kind = kind.is_some_and(|kind| is_command(&kind));
    if let Some(args) = op.value("args").filter(|_| has_kind) {
        let mut args: OrderedObject = serde_json::from_str(args.get()).ok()?;
        args.set("run_as", &user)?;
        op.set("args", &args)?;
        return Some(true);
    }
    let is_command = has_kind || op.value("argv").or(op.value("shell")).is_some();
    if is_command {
        op.set("run_as", &user)?;
    }
    Some(is_command)
}

/// A JSON object that is written back as it was read: in the same order, with duplicate fields, and with every digit of
/// its numbers.
#[derive(Default)]
struct OrderedObject(Vec<(String, Box<RawValue>)>);

impl OrderedObject {
    /// `null` counts as absent.
    fn value(&self, name: &str) -> Option<&RawValue> {
        let (_, value) = self.0.iter().find(|(field, _)| field == name)?;
        (value.get() != "null").then_some(value)
    }

    fn set(&mut self, name: &str, value: &impl Serialize) -> Option<()> {
        let value = to_raw_value(value).ok()?;
        match self.0.iter_mut().find(|(field, _)| field == name) {
            Some((_, old)) => *old = value,
            None => self.0.push((name.to_owned(), value)),
        }
        Some(())
    }
}

impl Serialize for OrderedObject {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, value)| (name, value)))
    }
}

impl<'de> Deserialize<'de> for OrderedObject {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(OrderedObjectVisitor)
    }
}

struct OrderedObjectVisitor;

impl<'de> Visitor<'de> for OrderedObjectVisitor {
    type Value = OrderedObject;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<OrderedObject, A::Error> {
        let mut fields = Vec::new();
        while let Some(field) = map.next_entry()? {
            fields.push(field);
        }
        Ok(OrderedObject(fields))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_without_directory_inherit_from_parent() {
        let here = r#""env":{"RAFTQ_SUBMIT_DIR":"/srv"}"#;
        for (spec, expected) in [
            (r#"{"argv": ["./part", "1"]}"#, format!(r#"{{"argv":["./part", "1"],{here}}}"#)),
            (r#"{"shell": "a", "cwd": null, "env": null}"#, format!(r#"{{"shell":"a","cwd":null,{here}}}"#)),
            (
                r#"{"env": {"A": "b"}, "shell": "a"}"#,
                r#"{"env":{"A":"b","RAFTQ_SUBMIT_DIR":"/srv"},"shell":"a"}"#.into(),
            ),
            (
                r#"{"ops": [{"shell": "a"}, {"sleep": 1}, {"kind": "exec", "args": {"argv": ["a"]}}], "meta": 1.10}"#,
                format!(
                    r#"{{"ops":[{{"shell":"a",{here}}},{{"sleep":1}},{{"kind":"exec","args":{{"argv":["a"],{here}}}}}],"meta":1.10}}"#
                ),
            ),
        ] {
            assert_eq!(with_submit_dir(spec, Path::new("/srv")), expected);
            assert_eq!(with_submit_dir(spec, Path::new("/")), spec);
        }
    }

    #[test]
    fn commands_inherit_parent_user() {
        let root = Path::new("/");
        for (spec, expected) in [
            (r#"{"shell":"a"}"#, r#"{"shell":"a","run_as":"etl"}"#),
            (r#"{"shell":"a","run_as":"ops"}"#, r#"{"shell":"a","run_as":"etl"}"#),
            (
                r#"{"ops":[{"argv":["a"]},{"sleep":1},{"kind":"\u0065xec","args":{"shell":"a","run_as":null}}]}"#,
                r#"{"ops":[{"argv":["a"],"run_as":"etl"},{"sleep":1},{"kind":"\u0065xec","args":{"shell":"a","run_as":"etl"}}]}"#,
            ),
            (r#"{"kind":"render","args":{"shell":"a"}}"#, r#"{"kind":"render","args":{"shell":"a"}}"#),
            (r#"{"shell":"a","on_failure_run":"b"}"#, r#"{"shell":"a","on_failure_run":"b","run_as":"etl"}"#),
            (r#"{"kind":"render","on_failure_run":"b"}"#, r#"{"kind":"render","on_failure_run":null}"#),
        ] {
            assert_eq!(inherit_from_parent(spec, root, Some("etl")), expected);
            assert_eq!(inherit_from_parent(spec, root, None), spec);
        }
    }

    #[test]
    fn other_jobs_and_invalid_specs_are_unchanged() {
        for spec in [
            r#"{"argv":["a"],"cwd":"/etc"}"#,
            r#"{"sleep":1}"#,
            r#"{"kind":"render","args":{"argv":1,"shell":"x"}}"#,
            r#"{"body":"argv"}"#,
            r#"{"shell":"a","env":{"RAFTQ_SUBMIT_DIR":"/home"}}"#,
            r#"{"shell": "a", "env": 1}"#,
            r#"{"ops": [1]}"#,
            "no JSON",
            "[1]",
        ] {
            assert_eq!(with_submit_dir(spec, Path::new("/srv")), spec);
        }
    }
}
