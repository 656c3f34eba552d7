//! The payload of a job that calls a Python function.

use std::collections::BTreeMap;

use raftq_types::{
    job::{OpSpec, Payload, Spec},
    refusal::Refusal,
};
use serde_json::value::RawValue;

use crate::is_python_kind;

/// The members stay text, so that the user's numbers keep their precision.
pub(crate) struct PythonCall<'j> {
    pub positional: Vec<&'j RawValue>,
    pub keywords: BTreeMap<String, &'j RawValue>,
}

impl<'j> PythonCall<'j> {
    /// Returns `None` if the op has another kind, or if no Python worker could call it.
    pub fn of(op: &'j OpSpec) -> Option<Self> {
        let (true, Payload::Args(json)) = (is_python_kind(&op.kind), &op.payload) else { return None };
        let members: BTreeMap<String, &'j RawValue> = serde_json::from_str(&json.0).ok()?;
        serde_json::from_str::<String>(members.get("function")?.get()).ok().filter(|name| !name.is_empty())?;

        let text = |name: &str, default: &'static str| members.get(name).copied().map_or(default, RawValue::get);
        let positional = serde_json::from_str(text("args", "[]")).ok()?;
        Some(Self { positional, keywords: serde_json::from_str(text("kwargs", "{}")).ok()? })
    }
}

/// Rejects an edit that breaks a call. Only the worker would notice, after a restart has discarded a workflow's steps.
pub(super) fn check_edit(old: &Spec, new: &Spec) -> Result<(), Refusal> {
    let is_broken = |(old, new): (&OpSpec, &OpSpec)| {
        old != new && is_python_kind(&new.kind) && PythonCall::of(new).is_none() && PythonCall::of(old).is_some()
    };
    if old.ops.iter().zip(&new.ops).any(is_broken) {
        let form = r#"a Python call has the form {"function": "MODULE:NAME", "args": [...], "kwargs": {...}}"#;
        return Err(Refusal::invalid("args", form));
    }
    Ok(())
}
