//! Edits a schedule. Unlike a new definition, an edit leaves the owner, tenant and grant as they are, by the same
//! rules as an [edit of a job](super::edit).

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{
    command::{Definition, ScheduleEdit},
    job::Spec,
    refusal::{Refusal, StateCause},
    schedule::Schedule,
};

use super::{
    edit::{keep_grant, runs_same_work},
    schedule,
};
use crate::context::ApplyContext;

pub fn edit(context: &mut ApplyContext, name: &Arc<str>, edit: &ScheduleEdit) -> Result<(), Refusal> {
    let old = schedule::find_schedule(context, name)?;
    let old_spec = schedule::spec_of(context, name);
    let spec = match &edit.spec {
        Some((spec, version)) if *version == old.version => spec_to_store(context, &old.created_by, &old_spec, spec)?,
        Some(_) => return Err(StateCause::ScheduleChanged { name: (&**name).into() }.into()),
        None => old_spec,
    };

    let (overlap, whole_run) = edit.overlap.unwrap_or_else(|| (old.overlap, schedule::covers_whole_run(context, name)));
    let definition = Definition {
        timing: edit.timing.as_ref().unwrap_or(&old.timing).clone(),
        missed: edit.missed.unwrap_or(old.missed),
        overlap,
        whole_run,
        paused: None,
        spec,
    };
    schedule::check(context, name, &definition, &BTreeSet::new())?;

    let created_by = old.created_by.clone();
    let edited = Schedule { created_by, ..schedule::redefine(context, old, &definition) };
    schedule::store_definition(context, name, &definition, edited);
    Ok(())
}

fn spec_to_store(context: &ApplyContext, owner: &str, old: &Spec, new: &Arc<Spec>) -> Result<Arc<Spec>, Refusal> {
    if new.ops.len() != old.ops.len() || !runs_same_work(old, new) {
        context.view().check_author(old, Some(owner))?;
    }

    let mut spec = new.clone();
    if new.tenant != old.tenant {
        context.apply_token_tenant(&mut spec);
    }

    keep_grant(context, Arc::make_mut(&mut spec), old, Some(owner));
    Ok(spec)
}
