//! Converts a stored spec back to the API's form, and applies edits to it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    ids::Index,
    job::{self, KIND_EXEC, KIND_SLEEP, Payload, StartTime, is_command},
    refusal::Refusal,
};
use serde_json::value::{RawValue, to_raw_value};

use super::{
    Backoff, Body, Depends, NeedsSpec, OpSpec, Spec, UniqueUntil,
    command_key::{Inherited, append_work_digest, edited_revision, split_key, stored_spec_key},
    limit_groups, parameters, python_call,
    resources::to_amounts,
};
use crate::json::{
    self,
    decode::{decode, is_object},
    lenient_integers::parse_integer,
    number::to_seconds,
    raw::raw_value,
};

/// A JSON merge patch over a spec (RFC 7396): a field replaces the old value, an object is merged field by field,
/// `null` removes a field. Fields of a job's only op may be given at the job, as in a submission. In addition to a
/// spec's fields it may have `version`, which the job must still have, and the fields of a [`RestartChoice`].
pub struct Patch {
    changes: RawFields,
    pub version: Option<Index>,
    pub restart: Option<RestartChoice>,
}

/// What an edit does with the steps that a workflow has recorded.
pub enum RestartChoice {
    /// `from_step`: this step and all later steps run again.
    FromStep(Arc<str>),
    /// `keep_steps`: the workflow continues after its recorded steps.
    KeepSteps,
}

impl RestartChoice {
    fn take(changes: &mut RawFields) -> Result<Option<Self>, Refusal> {
        let step = changes.remove("from_step").map_or(Ok(None), |step| serde_json::from_str(step.get()));
        let step = step.map_err(|_| Refusal::invalid("from_step", "expected the name of a step"))?;
        let keeps = changes.remove("keep_steps").map_or(Ok(None), |keeps| serde_json::from_str(keeps.get()));
        let keeps = keeps.map_err(|_| Refusal::invalid("keep_steps", "expected true or false"))?;

        match (step, keeps) {
            (Some(_), Some(true)) => Err(Refusal::invalid("keep_steps", "expected from_step or keep_steps, not both")),
            (Some(step), _) => Ok(Some(Self::FromStep(step))),
            (None, keeps) => Ok((keeps == Some(true)).then_some(Self::KeepSteps)),
        }
    }
}

impl Patch {
    pub fn read(text: &[u8]) -> Result<Self, Refusal> {
        let mut changes = patch_fields(text)?;
        let version = changes.remove("version").map(|version| {
            let number = parse_integer(version.get()).and_then(|number| u64::try_from(number).ok());
            number.map(Index).ok_or_else(|| Refusal::invalid("version", "expected the job's version number"))
        });
        let restart = RestartChoice::take(&mut changes)?;
        if let Some(field) = IMMUTABLE_FIELDS.iter().find(|field| changes.contains_key(**field)) {
            return Err(immutable_field_error(field));
        }
        for (field, value) in &changes {
            json::check(value.get()).map_err(|error| Refusal::invalid(&**field, error))?;
        }
        Ok(Self { changes, version: version.transpose()?, restart })
    }

    /// Rejects the fields that only an edit of a job has. `field` is where the request has the patch.
    pub fn only_for_spec(self, field: &str) -> Result<Self, Refusal> {
        if self.restart.is_some() || self.version.is_some() {
            return Err(Refusal::invalid(field, "version, from_step and keep_steps apply only to an edit of a job"));
        }
        Ok(self)
    }

    pub fn names_needs(&self) -> bool {
        ["needs", "needs_override"].iter().any(|field| self.changes.contains_key(*field))
    }

    /// Applies the patch to `old`. `inherited` is the environment's contribution to the job's unique key.
    pub fn over(&self, old: &job::Spec, inherited: Option<Inherited>) -> Result<job::Spec, Refusal> {
        let mut fields = stored_fields(old);
        let key = old.unique.as_deref().and_then(split_key).filter(|_| !self.changes.contains_key("unique"));
        let before = key.and_then(|(first, _)| Some((first, stored_spec_key(&spec_from_fields(&fields)?))));

        // A changed field also replaces the fields that it cannot be combined with.
        if self.changes.contains_key("ops") {
            for field in SHORT_FORM {
                fields.remove(field);
            }
        }
        // Merging two specs would mix the forms of their ops.
        if self.changes.contains_key("on_failure_job") {
            fields.remove("on_failure_job");
        }
        let alternatives = [("argv", "shell"), ("shell", "argv"), ("delay_ms", "run_at_ms"), ("run_at_ms", "delay_ms")];
        for (field, alternative) in alternatives {
            if self.changes.contains_key(field) {
                fields.remove(alternative);
            }
        }
        let params = self.changes.get("params").map(|params| &**params);
        if let Some((env, params)) = fields.get("env").zip(params) {
            let variables = to_raw_value(&parameters::changed_variables(env, params)).expect("strings encode");
            merge(&mut fields, &RawFields::from([("env".to_owned(), variables)]));
        }
        merge(&mut fields, &self.changes);

        let text = serde_json::to_vec(&fields).expect("JSON text encodes");
        let new = decode::<Spec>(&text)?;
        let key = before.as_ref().map(|_| stored_spec_key(&new));
        let mut new = new.into_queue()?;
        python_call::check_edit(old, &new)?;
        parameters::check_edit(old, &new, params)?;
        self.check_failure_job(old, &new)?;
        if let (Some((first, before)), Some(key)) = (before, key) {
            update_command_key(old, &mut new, (first, before, key), inherited);
        }

        let reasons = std::mem::take(&mut new.reasons);
        new.reasons = old.reasons.iter().cloned().chain(reasons).collect();
        new.environment = old.environment;
        new.batch_name.clone_from(&old.batch_name);
        new.submitted_by.clone_from(&old.submitted_by);
        new.copy_grant(old);
        new.files.clone_from(&old.files);
        new.parent = old.parent;
        new.slot = old.slot;
        new.schedule.clone_from(&old.schedule);
        new.table.clone_from(&old.table);
        new.key.clone_from(&old.key);
        new.revision = edited_revision(old, &new);

        // An unchanged time is copied, because a newer version may read the stored form differently.
        let sets_start_time = WHEN.into_iter().any(|field| self.changes.contains_key(field));
        Ok(job::Spec { when: if sets_start_time { new.when } else { old.when }, ..new })
    }

    /// A failure job has its own copy of the arguments, which an edit of the job's arguments would leave outdated.
    fn check_failure_job(&self, old: &job::Spec, new: &job::Spec) -> Result<(), Refusal> {
        let has_same_arguments = old.ops.iter().map(|op| &op.payload).eq(new.ops.iter().map(|op| &op.payload));
        if old.failure_job.is_none() || has_same_arguments || self.changes.contains_key("on_failure_job") {
            return Ok(());
        }
        let problem =
            "the failure job would keep the old arguments; set this field too, or set it to null to remove it";
        Err(Refusal::invalid("on_failure_job", problem))
    }
}

/// Returns the names of the fields that differ between two jobs with the same unique key. Groups are ignored because
/// they are added to the existing job, and dependencies because they can be written in several ways. The tenant is
/// compared only if the new spec sets a tenant, because the core fills in the default.
pub fn differences(new: &job::Spec, old: &job::Spec) -> Vec<Box<str>> {
    let sets_tenant = new.tenant.is_some();
    let [new, old] = [new, old].map(|spec| {
        let mut spec = spec.clone();
        spec.ops.iter_mut().for_each(|op| op.depends.clear());
        spec.tenant.take_if(|_| !sets_tenant);
        let mut fields = stored_fields(&spec);
        ["groups", "comment", "index", "params", "unique", "unique_until", "on_conflict"]
            .iter()
            .for_each(|field| drop(fields.remove(*field)));
        fields.into_iter().map(|(name, value)| (name, value.get().to_owned())).collect::<BTreeMap<_, _>>()
    });
    let names = new.keys().chain(old.keys()).collect::<BTreeSet<_>>();
    names.into_iter().filter(|name| new.get(*name) != old.get(*name)).map(|name| name.as_str().into()).collect()
}

const WHEN: [&str; 2] = ["run_at_ms", "delay_ms"];

fn spec_from_fields(fields: &RawFields) -> Option<Spec> {
    serde_json::from_slice::<Spec>(&serde_json::to_vec(fields).ok()?).ok()
}

/// Updates a command-derived key when the command changes. Resubmitting the old command then creates a separate job,
/// and submitting the new command is a duplicate. `keys` holds the job's current first part, followed by the first
/// parts computed from the old and new specs. The job's own key may spell the directory differently.
fn update_command_key(
    old: &job::Spec,
    new: &mut job::Spec,
    keys: (&str, String, String),
    inherited: Option<Inherited>,
) {
    let (first, before, now) = keys;
    let first = if now == before { first } else { &now };
    if now != before || append_work_digest("", old, inherited) != append_work_digest("", new, inherited) {
        new.unique = Some(append_work_digest(first, new, inherited).into());
    }
}

/// These fields belong to the submission, not to the job.
const IMMUTABLE_FIELDS: [&str; 4] = ["as", "environment", "on_conflict", "unique_until"];

fn immutable_field_error(field: &str) -> Refusal {
    Refusal::invalid(field, "cannot be edited; submit a new job")
}

/// Fields that describe a job's only op.
const SHORT_FORM: [&str; 17] = [
    "kind",
    "args",
    "body",
    "argv",
    "shell",
    "cwd",
    "env",
    "stdin_file",
    "stdout_file",
    "stderr_file",
    "timeout_s",
    "max_ram_mb",
    "env_file",
    "run_as",
    "credential",
    "sleep",
    "depends",
];

/// Values as text, so that an edit leaves the user's JSON in other fields exactly as it was.
type RawFields = BTreeMap<String, Box<RawValue>>;

fn merge(fields: &mut RawFields, changes: &RawFields) {
    for (field, value) in changes {
        let value = match serde_json::from_str::<RawFields>(value.get()) {
            Ok(changes) => {
                let old = fields.get(field).and_then(|old| serde_json::from_str(old.get()).ok());
                let mut inner: RawFields = old.unwrap_or_default();
                merge(&mut inner, &changes);
                to_raw_value(&inner).expect("JSON text encodes")
            }
            Err(_) if value.get() == "null" => {
                fields.remove(field);
                continue;
            }
            Err(_) => value.clone(),
        };
        fields.insert(field.clone(), value);
    }
}

fn patch_fields(patch: &[u8]) -> Result<RawFields, Refusal> {
    if !is_object(patch) {
        return Err(Refusal::invalid("body", "expected a JSON object with the fields to change"));
    }
    serde_json::from_slice(patch).map_err(|error| Refusal::invalid("body", format!("invalid JSON: {error}")))
}

fn stored_fields(spec: &job::Spec) -> RawFields {
    let written = serde_json::to_vec(&Spec::from(spec)).expect("a spec is plain JSON");
    let mut fields: RawFields = serde_json::from_slice(&written).expect("a structure is an object");
    if spec.ops.len() == 1
        && let Some(ops) = fields.remove("ops")
    {
        let ops: Vec<RawFields> = serde_json::from_str(ops.get()).expect("ops are a list of objects");
        fields.extend(ops.into_iter().flatten());
    }
    fields
}

impl From<&job::Spec> for Spec {
    fn from(spec: &job::Spec) -> Self {
        let policy = &spec.policy;
        let (delay_ms, run_at_ms) = match spec.when {
            StartTime::Now => (None, None),
            StartTime::Delay(delay) => (Some(delay), None),
            StartTime::RunAt(at) => (None, Some(at.0)),
        };

        let with_time_limit = |(index, op): (u32, &job::OpSpec)| match policy.time_limits_ms.get(&index) {
            Some(limit_ms) if !is_command(&op.kind) => OpSpec { timeout_s: to_seconds(*limit_ms), ..op.into() },
            _ => op.into(),
        };

        Self {
            queue: Some(spec.queue.clone()),
            name: spec.name.clone(),
            groups: spec.groups.iter().cloned().collect(),
            resource_group: policy.resource_group.clone(),
            priority: spec.priority.map(Into::into),
            unique: spec.unique.clone(),
            unique_until: spec.unique_until_start.then_some(UniqueUntil::Start),
            on_conflict: spec.on_conflict,
            tenant: spec.tenant.clone(),
            max_fails: policy.max_fails,
            limits: limit_groups::format(spec),
            resources: to_amounts(&spec.resources),
            needs: spec.needs.map(NeedsSpec::from),
            needs_override: Some(policy.needs_override),
            lease_ms: Some(policy.lease_ms),
            on_failure: Some(policy.on_failure.action()),
            on_failure_run: policy.on_failure.command().cloned(),
            on_failure_job: spec
                .failure_job
                .as_deref()
                .map(|job| to_raw_value(&Self::from(job)).expect("a spec is JSON")),
            rerun_on_loss: Some(policy.rerun_on_loss),
            retries: Some(policy.retries),
            lost_limit: Some(policy.lost_limit),
            backoff: Some(Backoff { base_ms: Some(policy.backoff_base_ms), cap_ms: Some(policy.backoff_cap_ms) }),
            no_retry_after_ms: policy.no_retry_after_ms,
            delay_ms,
            run_at_ms,
            meta: spec.meta.as_ref().and_then(raw_value),
            index: spec.index,
            params: spec.params.as_ref().and_then(raw_value),
            comment: spec.comment.clone(),
            keep_output: Some(spec.keep_output),
            grace_s: policy.grace_ms.and_then(to_seconds),
            ops: Some((0..).zip(&spec.ops).map(with_time_limit).collect()),
            expire_ms: policy.start_deadlines_ms.get(&0).copied(),
            later_expire_ms: later_deadlines(policy),
            ..Self::default()
        }
    }
}

/// Returns the field `later_expire_ms`.
pub(crate) fn later_deadlines(policy: &job::RunPolicy) -> Option<Vec<Option<u64>>> {
    let deadlines = &policy.start_deadlines_ms;
    let last_op = deadlines.keys().next_back().filter(|op| **op > 0)?;
    Some((1..=*last_op).map(|op| deadlines.get(&op).copied()).collect())
}

impl From<&job::OpSpec> for OpSpec {
    /// Writes the fields of built-in kinds into the op itself, so that an edit can change one of them.
    fn from(op: &job::OpSpec) -> Self {
        let depends = op.depends.iter().map(|on| Depends { on: on.on.clone(), accept: on.accept }).collect();
        let common =
            Self { kind: Some(op.kind.clone()), priority: op.priority.map(Into::into), depends, ..Self::default() };
        match (&*op.kind, &op.payload) {
            // An edit can remove the output files, and with them the reason for the specialized kind.
            (kind, Payload::Args(args)) if is_command(kind) => match serde_json::from_str::<Self>(&args.0) {
                Ok(fields) => {
                    Self { kind: Some(KIND_EXEC.into()), priority: common.priority, depends: common.depends, ..fields }
                }
                Err(_) => Self { args: raw_value(args), ..common },
            },
            (KIND_SLEEP, Payload::Args(args)) => match serde_json::from_str::<crate::SleepArgs>(&args.0) {
                Ok(sleep) => Self { sleep: Some(sleep.seconds), ..common },
                Err(_) => Self { args: raw_value(args), ..common },
            },
            (_, Payload::Args(args)) => Self { args: raw_value(args), ..common },
            (_, Payload::Text(text)) => Self { body: Some(Body::Text(text.clone())), ..common },
            (_, Payload::Binary(bytes)) => Self { body: Some(Body::Binary(bytes.to_vec())), ..common },
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn stored(text: &str) -> job::Spec {
        decode::<Spec>(text.as_bytes()).and_then(Spec::into_queue).unwrap_or_else(|refusal| panic!("{text}: {refusal}"))
    }

    fn patched(old: &job::Spec, patch: &str) -> Result<job::Spec, Refusal> {
        Patch::read(patch.as_bytes())?.over(old, None)
    }

    #[test]
    fn patch_reads_version_separately_from_spec_fields() {
        let patch = Patch::read(br#"{"version": 17, "cwd": "/b"}"#).unwrap();
        assert_eq!(patch.version, Some(Index(17)));
        assert_eq!(patch.changes.len(), 1);
        assert!(Patch::read(br#"{"version": "new"}"#).is_err());
    }

    #[test]
    fn spec_round_trips() {
        for text in [
            r#"{"argv": ["a", "b"], "cwd": "/srv", "env": {"A": "b"}, "needs": {"cores": 0.5}, "limits": ["x:2", "y"]}"#,
            r#"{"sleep": 1, "limits": ["a:5/s", "b:2", "b:1/h", "c"], "resources": {"gpu": 0.5}, "tenant": "acme"}"#,
            r#"{"sleep": 1, "groups": ["sweep"], "max_fails": 3}"#,
            r#"{"ops": [{"sleep": 1}, {"sleep": 2}, {"sleep": 3}], "expire_ms": 5, "later_expire_ms": [null, 9]}"#,
            r#"{"sleep": 0.5, "run_at_ms": 7, "priority": "low", "unique": "u"}"#,
            r#"{"body": {"base64": "AP8="}, "delay_ms": 5, "meta": {"a": 1}}"#,
            r#"{"ops": [{"kind": "x", "args": [1]}, {"shell": "true", "priority": 3, "depends": [[4, ["error"]]]}]}"#,
        ] {
            let old = stored(text);
            assert_eq!(patched(&old, "{}").unwrap(), old, "{text}");
        }
    }

    #[test]
    fn patch_replaces_fields_and_null_removes_them() {
        let old = stored(r#"{"argv": ["a"], "cwd": "/a", "retries": 1, "unique": "u", "reason": "first"}"#);

        let new = patched(&old, r#"{"cwd": "/b", "retries": 3, "unique": null, "reason": "second"}"#).unwrap();
        assert_eq!(new.ops[0].payload, Payload::Args(job::Json(r#"{"argv":["a"],"cwd":"/b"}"#.into())));
        assert_eq!(new.policy.retries, 3);
        assert_eq!(new.unique, None);
        assert_eq!(new.reasons.len(), 2);

        let shell = patched(&old, r#"{"shell": "true"}"#).unwrap();
        assert_eq!(shell.ops[0].payload, Payload::Args(job::Json(r#"{"shell":"true","cwd":"/a"}"#.into())));

        assert!(
            matches!(patched(&old, r#"{"colour": 1}"#), Err(Refusal::Invalid { field, .. }) if &*field == "colour")
        );
        assert!(patched(&old, "[]").is_err());
    }

    #[test]
    fn patch_updates_command_key() {
        let key = |text: &str| {
            let spec: Spec = serde_json::from_str(text).unwrap();
            crate::command_key(&spec, spec.cwd.as_deref())
        };
        let whole = |text: &str| crate::whole_key(&job::Spec { unique: Some(key(text).into()), ..stored(text) }, None);
        let whole = |text: &str| whole(text).expect("it has variables");

        let command = r#"{"argv": ["a"], "cwd": "/a"}"#;
        let old = stored(&format!(r#"{{"unique": "{}", "argv": ["a"], "cwd": "/a"}}"#, key(command)));
        for (patch, unique) in [
            (r#"{"retries": 1}"#, key(command)),
            (r#"{"argv": ["b"]}"#, key(r#"{"argv": ["b"], "cwd": "/a"}"#)),
            (r#"{"shell": "b"}"#, key(r#"{"shell": "b", "cwd": "/a"}"#)),
            (r#"{"cwd": "/b"}"#, key(r#"{"argv": ["a"], "cwd": "/b"}"#)),
            (r#"{"argv": ["b"], "unique": "mine"}"#, "mine".to_owned()),
            (r#"{"env": {"A": "1"}}"#, whole(r#"{"argv": ["a"], "cwd": "/a", "env": {"A": "1"}}"#)),
        ] {
            assert_eq!(patched(&old, patch).unwrap().unique.as_deref(), Some(&*unique), "{patch}");
        }

        let own = stored(r#"{"unique": "mine", "argv": ["a"]}"#);
        assert_eq!(patched(&own, r#"{"argv": ["b"]}"#).unwrap().unique.as_deref(), Some("mine"));
    }

    #[test]
    fn differences_use_api_field_names() {
        let old = stored(r#"{"argv": ["a"], "timeout_s": 1, "groups": ["x"], "depends": [[4, []]], "retries": 2}"#);
        let new =
            stored(r#"{"argv": ["a"], "timeout_s": 20, "groups": ["y"], "depends": [[-1, []]], "env": {"A": "1"}}"#);
        assert_eq!(differences(&new, &old), ["env", "retries", "timeout_s"].map(Into::into));
        assert_eq!(differences(&old, &old), []);
    }

    #[test]
    fn differences_ignore_default_tenant_and_submission_options() {
        let old = stored(r#"{"sleep": 1, "unique": "u", "tenant": "ann"}"#);
        let new = stored(r#"{"sleep": 1, "unique": "u", "on_conflict": "keep", "unique_until": "start"}"#);
        assert_eq!(differences(&new, &old), []);
        assert_eq!(differences(&stored(r#"{"sleep": 1, "tenant": "bob"}"#), &old), ["tenant".into()]);
    }

    #[test]
    fn patch_merges_nested_objects() {
        let old =
            stored(r#"{"body": "x", "needs": {"cores": 4, "ram_mb": 500}, "meta": {"a": 1, "b": {"c": 2, "d": 3}}}"#);

        let new =
            patched(&old, r#"{"needs": {"ram_mb": 700}, "meta": {"a": null, "b": {"c": null}, "e": {"f": null}}}"#);
        let new = new.unwrap();

        let needs = NeedsSpec::from(new.needs.unwrap());
        assert_eq!(json!(needs), json!({"cores": 4, "ram_mb": 700, "disk_mb": 0, "time_s": 0}));
        assert_eq!(new.meta, Some(job::Json(r#"{"b":{"d":3},"e":{}}"#.into())));

        let deep = format!("{}1{}", r#"{"a":"#.repeat(9_999), "}".repeat(9_999));
        assert!(matches!(patched(&old, &deep), Err(Refusal::Invalid { field, .. }) if &*field == "a"));
    }

    #[test]
    fn patch_of_immutable_field_is_rejected_by_name() {
        let old = stored(r#"{"argv": ["a"], "delay_ms": 5}"#);
        for (patch, name) in [(r#"{"as": "x"}"#, "as"), (r#"{"environment": {}}"#, "environment")] {
            let refusal = patched(&old, patch);
            assert!(
                matches!(&refusal, Err(Refusal::Invalid { field, .. }) if &**field == name),
                "{patch}: {refusal:?}"
            );
        }
    }

    #[test]
    fn patch_changes_start_time_only_if_it_names_one() {
        let old = stored(r#"{"argv": ["a"], "delay_ms": 5}"#);
        for (patch, when) in [
            (r#"{"retries": 1}"#, StartTime::Delay(5)),
            (r#"{"delay_ms": 6}"#, StartTime::Delay(6)),
            (r#"{"delay_ms": null}"#, StartTime::Now),
            (r#"{"run_at_ms": 7}"#, StartTime::RunAt(crate::WallMs(7))),
        ] {
            assert_eq!(patched(&old, patch).unwrap().when, when, "{patch}");
        }
    }
}
