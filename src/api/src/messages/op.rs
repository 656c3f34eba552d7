//! One op of a job as clients see it, with its attempts.

use std::{borrow::Cow, collections::BTreeMap};

use base64::{Engine, engine::general_purpose::STANDARD};
use raftq_types::{
    ids::{JobId, LeaseId, WallMs},
    job::{Attempt, ChildResult, Json, OpResult, Payload, is_command},
};
use serde::{
    Serialize, Serializer,
    ser::{SerializeMap, SerializeSeq},
};
use serde_json::{json, value::RawValue};

use super::{job::JobParts, job_actions::StatusName};
use crate::{
    Depends, attempt_error_line, attempt_process_started, attempt_signal,
    json::{number::to_seconds, raw::RawJson},
};

pub(crate) struct OpDoc<'a> {
    pub parts: &'a JobParts,
    pub index: usize,
}

impl Serialize for OpDoc<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let op = &self.parts.job.ops[self.index];
        let number = self.index as u32;
        let runs = op.runs();

        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("index", &number)?;
        map.serialize_entry("kind", &op.kind)?;
        self.write_spec(&mut map)?;
        map.serialize_entry("priority", &op.priority)?;

        map.serialize_entry("status", &StatusName(op.status.status()))?;
        map.serialize_entry("result", &self.parts.results.get(&number).map(ResultDoc))?;
        map.serialize_entry("attempts", &runs.attempts)?;
        map.serialize_entry("retries_left", &self.parts.job.retries_left(self.index))?;
        map.serialize_entry("lost", &runs.lost)?;
        map.serialize_entry("started_at", &runs.reserved_at.time())?;
        map.serialize_entry("exec_at", &op.run_started_at())?;
        map.serialize_entry("ended_at", &runs.ended_at.time())?;

        if let Some(lease) = op.status.lease() {
            let holder = &lease.holder;
            map.serialize_entry("lease", &lease.id)?;
            map.serialize_entry("worker", &holder.worker)?;
            map.serialize_entry("host", &non_empty(&holder.host))?;
            map.serialize_entry("pid", &Some(holder.pid).filter(|pid| *pid > 0))?;
            if let Some(at) = self.parts.heard_at {
                map.serialize_entry("heard_at", &at)?;
            }
        }

        let attempts = self.parts.attempts.get(&number).map_or(&[][..], Vec::as_slice);
        map.serialize_entry("signal", &attempts.last().and_then(attempt_signal))?;
        map.serialize_entry("process_started", &attempts.last().and_then(attempt_process_started))?;
        map.serialize_entry("history", &HistoryDoc { attempts, recorded: runs.recorded })?;
        map.end()
    }
}

impl OpDoc<'_> {
    fn write_spec<M: SerializeMap>(&self, map: &mut M) -> Result<(), M::Error> {
        let spec = self.parts.spec.as_deref().and_then(|spec| spec.ops.get(self.index));
        let Some(spec) = spec else { return Ok(()) };
        match &spec.payload {
            Payload::Args(args) => map.serialize_entry("args", &RawJson(args))?,
            Payload::Text(text) => map.serialize_entry("body", text)?,
            Payload::Binary(bytes) => map.serialize_entry("body", &json!({ "base64": STANDARD.encode(bytes) }))?,
        }
        if let Some(limit_ms) = self.parts.job.policy.time_limits_ms.get(&(self.index as u32))
            && !is_command(&spec.kind)
        {
            map.serialize_entry("timeout_s", &to_seconds(*limit_ms))?;
        }
        let depends: Vec<_> = spec.depends.iter().map(|on| Depends { on: on.on.clone(), accept: on.accept }).collect();
        map.serialize_entry("depends", &depends)
    }
}

/// The result of a successful op. If the op submitted jobs, the result lists them (docs/reference/job-environment.md,
/// Files).
pub(crate) struct ResultDoc<'a>(pub &'a OpResult);

impl Serialize for ResultDoc<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let OpResult { result, jobs } = self.0;
        if jobs.is_empty() {
            return result.as_ref().map(RawJson).serialize(serializer);
        }
        let mut map = serializer.serialize_map(None)?;
        match result.as_ref().map(|json| (json, object(json))) {
            None => {}
            Some((_, Some(fields))) => {
                for (name, value) in fields.iter().filter(|(name, _)| name.as_ref() != "jobs") {
                    map.serialize_entry(name, value)?;
                }
            }
            Some((json, None)) => map.serialize_entry("result", &RawJson(json))?,
        }
        map.serialize_entry("jobs", &ChildrenDoc(jobs))?;
        map.end()
    }
}

/// Serializes a result to JSON text, for responses that are assembled before they are written.
pub fn result_value(result: &OpResult) -> Option<Box<RawValue>> {
    serde_json::value::to_raw_value(&ResultDoc(result)).ok()
}

fn object(json: &Json) -> Option<BTreeMap<Cow<'_, str>, &RawValue>> {
    serde_json::from_str(&json.0).ok()
}

/// `[true, id]` or `[false, {code, message}]`.
struct ChildrenDoc<'a>(&'a [ChildResult]);

impl Serialize for ChildrenDoc<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut list = serializer.serialize_seq(Some(self.0.len()))?;
        for child in self.0 {
            match child.id() {
                Some(id) => list.serialize_element::<(bool, JobId)>(&(true, id))?,
                None => {
                    list.serialize_element(&(false, json!({ "code": child.code(), "message": child.to_string() })))?;
                }
            }
        }
        list.end()
    }
}

/// Returns `None` for an empty string. A worker can omit its host, and an op that never ran has none.
fn non_empty(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}

struct HistoryDoc<'a> {
    attempts: &'a [Attempt],
    /// Includes the records that are no longer retained.
    recorded: u32,
}

#[derive(Serialize)]
struct AttemptDoc<'a> {
    attempt: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    run: Option<u32>,
    lease: Option<LeaseId>,
    worker: Option<&'a str>,
    host: Option<&'a str>,
    pid: Option<u32>,
    started_at: Option<WallMs>,
    ended_at: Option<WallMs>,
    exit_code: Option<i32>,
    fail_reason: Option<&'a str>,
    error: Option<&'a str>,
    summary: Option<String>,
    wall_ms: Option<u64>,
    cpu_ms: Option<u64>,
    peak_ram_mb: Option<u64>,
    stdout: Option<&'a str>,
    stderr: Option<&'a str>,
    shell: Option<&'a str>,
    signal: Option<i32>,
    process_started: Option<bool>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    gpus: &'a [std::sync::Arc<str>],
}

impl Serialize for HistoryDoc<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut list = serializer.serialize_seq(Some(self.attempts.len()))?;
        let evicted = self.recorded.saturating_sub(self.attempts.len() as u32);

        for (position, attempt) in (1..).zip(self.attempts) {
            list.serialize_element(&AttemptDoc {
                attempt: attempt.number,
                run: (attempt.lease.0 > 0).then_some(evicted + position),
                lease: Some(attempt.lease).filter(|lease| lease.0 > 0),
                worker: non_empty(&attempt.worker),
                host: non_empty(&attempt.host),
                pid: Some(attempt.pid).filter(|pid| *pid > 0),
                started_at: attempt.started_at,
                ended_at: attempt.ended_at,
                exit_code: attempt.exit_code,
                fail_reason: attempt.fail_reason.as_deref(),
                error: attempt.error.as_deref(),
                summary: attempt_error_line(attempt),
                wall_ms: attempt.wall_ms,
                cpu_ms: attempt.cpu_ms,
                peak_ram_mb: attempt.peak_ram_mb,
                stdout: attempt.stdout.as_deref(),
                stderr: attempt.stderr.as_deref(),
                shell: attempt.shell.as_deref(),
                signal: attempt_signal(attempt),
                process_started: attempt_process_started(attempt),
                gpus: &attempt.gpus,
            })?;
        }
        list.end()
    }
}
