//! The `deploy` command, which replaces the schedules and limits that an application has declared.
//!
//! A deploy is planned completely before anything changes. It therefore applies entirely or not at all, and a dry run
//! gets the same response as the deploy itself.
//!
//! A deploy can also change the settings of queues. A queue has no owner and is never pruned, because applications
//! share queues, and returning one to the cluster's retention could delete its jobs.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::{
    access::denial::ALL_QUEUES,
    applied::CommandResponse,
    codec,
    command::{Definition, Deploy, LimitChange},
    deploy::{DeclaredLimit, DeclaredQueue, DeployAction, DeployChange, DeployedType},
    job::Spec,
    limits,
    refusal::{ClusterLimit, FieldCause, Refusal, StateCause},
    schedule::Schedule,
};

use crate::{
    commands::{
        admin::{fair, limit},
        queue_retention, schedule,
    },
    context::ApplyContext,
    rows::{LimitGroup, LimitOwner},
};

/// How many bytes of stored specs a deploy reads. Direct changes can enlarge an application's schedules beyond
/// [`limits::DEPLOYED_BYTES_MAX`], and the next deploy must still be able to replace them.
const READ_BYTES_MAX: usize = 2 * limits::DEPLOYED_BYTES_MAX;

type DeclaredQueues = BTreeMap<Arc<str>, DeclaredQueue>;

pub fn deploy(context: &mut ApplyContext, deploy: &Deploy) -> CommandResponse {
    deploy_with_queues(context, deploy, &DeclaredQueues::new())
}

pub fn deploy_with_queues(context: &mut ApplyContext, deploy: &Deploy, queues: &DeclaredQueues) -> CommandResponse {
    let changes = match plan(context, deploy, queues) {
        Ok(changes) => changes,
        Err(refusal) => return CommandResponse::Refused(refusal),
    };
    if !deploy.dry_run {
        // Removals come first, because they make room for new names.
        let (removals, others): (Vec<_>, Vec<_>) =
            changes.iter().partition(|change| change.action == DeployAction::Remove);
        for DeployChange { item_type, name, action } in removals.into_iter().chain(others) {
            match item_type {
                _ if *action == DeployAction::Obsolete => {}
                DeployedType::Schedule => apply_schedule(context, deploy, name, *action),
                DeployedType::Limit => apply_limit(context, deploy, name),
                DeployedType::Queue => apply_queue(context, name, &queues[name]),
            }
        }
    }
    CommandResponse::Deployed(changes)
}

fn plan(context: &ApplyContext, deploy: &Deploy, queues: &DeclaredQueues) -> Result<Vec<DeployChange>, Refusal> {
    limits::check_name("name", &deploy.application)?;
    let mut changes = plan_schedules(context, deploy)?;
    changes.extend(plan_limits(context, deploy)?);
    changes.extend(plan_queues(context, queues)?);
    Ok(changes)
}

fn plan_schedules(context: &ApplyContext, deploy: &Deploy) -> Result<Vec<DeployChange>, Refusal> {
    limits::check_count("schedules", deploy.schedules.len(), limits::DEPLOYED_ITEMS_MAX)?;
    let mut names = context.state.owners.names(&deploy.application, DeployedType::Schedule);
    names.extend(deploy.schedules.keys().cloned());

    let mut changes = Vec::new();
    let mut read_bytes = 0;
    let mut owned_bytes = 0;
    for name in names {
        let stored = context.state.schedules.all().get(&name).map(|old| (old, schedule::spec_of(context, &name)));
        let stored_bytes = stored.as_ref().map_or(0, |(_, spec)| codec::encoded_len(spec));
        read_bytes += stored_bytes;

        let action = if let Some(definition) = deploy.schedules.get(&name) {
            check_declared_schedule(context, deploy, &name, definition)?;
            owned_bytes += codec::encoded_len(&definition.spec);
            match &stored {
                None => DeployAction::Create,
                Some(_) if schedule::covers_whole_run(context, &name) != definition.whole_run => DeployAction::Update,
                Some((old, spec)) if is_unchanged(context, old, spec, definition) => DeployAction::Unchanged,
                Some(_) => DeployAction::Update,
            }
        } else {
            context.check_schedule(&name).map_err(|_| StateCause::ApplicationNameTaken)?;
            owned_bytes += if deploy.prune { 0 } else { stored_bytes };
            undeclared_action(deploy)
        };

        if owned_bytes > limits::DEPLOYED_BYTES_MAX || read_bytes > READ_BYTES_MAX {
            return Err(FieldCause::TooLong { max: limits::DEPLOYED_BYTES_MAX as u64 }.at("schedules"));
        }
        changes.push(DeployChange { item_type: DeployedType::Schedule, name, action });
    }

    check_schedule_counts(context, &changes)?;
    Ok(changes)
}

/// Checks how many schedules the application and the cluster would have after the changes.
fn check_schedule_counts(context: &ApplyContext, changes: &[DeployChange]) -> Result<(), Refusal> {
    let created = count(changes, DeployAction::Create);
    let removed = count(changes, DeployAction::Remove);
    limits::check_count("schedules", changes.len() - removed, limits::DEPLOYED_ITEMS_MAX)?;

    if context.state.schedules.all().len() + created - removed > limits::SCHEDULES_MAX {
        let max = limits::SCHEDULES_MAX as u64;
        return Err(StateCause::LimitReached { kind: ClusterLimit::Schedules, max }.into());
    }
    Ok(())
}

fn check_declared_schedule(
    context: &ApplyContext,
    deploy: &Deploy,
    name: &Arc<str>,
    definition: &Definition,
) -> Result<(), Refusal> {
    limits::check_name("schedules", name)?;
    context.view().authorize_new_job(&definition.spec.queue, None)?;
    context.check_schedule(name).map_err(|_| StateCause::ScheduleNameTaken)?;
    match context.state.owners.of_schedule(name) {
        None => schedule::check_queue(context, name, definition)?,
        owner => check_owner(deploy, name, owner)?,
    }
    let limits = deploy.limits.keys().cloned().collect();
    schedule::check(context, name, definition, &limits).map_err(|refusal| refusal.within(&format!("schedules.{name}")))
}

fn is_unchanged(context: &ApplyContext, old: &Schedule, old_spec: &Arc<Spec>, new: &Definition) -> bool {
    let mut new_spec = new.spec.clone();
    context.apply_token_tenant(&mut new_spec);
    (&old.timing, old.missed, old.overlap) == (&new.timing, new.missed, new.overlap)
        && new.paused.is_none_or(|paused| paused == old.paused)
        && *old_spec == new_spec
}

fn plan_limits(context: &ApplyContext, deploy: &Deploy) -> Result<Vec<DeployChange>, Refusal> {
    limits::check_count("limits", deploy.limits.len(), limits::DEPLOYED_ITEMS_MAX)?;

    let mut names = context.state.owners.names(&deploy.application, DeployedType::Limit);
    if !deploy.limits.is_empty() || (deploy.prune && !names.is_empty()) {
        // A limit group can hold back the jobs of any queue.
        context.view().authorize_new_job(ALL_QUEUES, None)?;
    }
    names.extend(deploy.limits.keys().cloned());

    let mut changes = Vec::new();
    for name in names {
        let action = match deploy.limits.get(&name) {
            Some(declared) => plan_declared_limit(context, deploy, &name, declared)?,
            None => undeclared_action(deploy),
        };
        if action == DeployAction::Remove {
            limit::check_removal(context.state, &name, &limit_change(context, &name, DeclaredLimit::default()))?;
        }
        changes.push(DeployChange { item_type: DeployedType::Limit, name, action });
    }

    check_limit_counts(context, deploy, &changes)?;
    Ok(changes)
}

/// Checks how many limit groups the application and the cluster would have after the changes.
fn check_limit_counts(context: &ApplyContext, deploy: &Deploy, changes: &[DeployChange]) -> Result<(), Refusal> {
    let removed = count(changes, DeployAction::Remove);
    limits::check_count("limits", changes.len() - removed, limits::DEPLOYED_ITEMS_MAX)?;

    let state = &*context.state;
    let declared = || deploy.limits.keys();
    let new_groups = declared().filter(|name| state.limits.get(name).is_none_or(|group| group.is_implicit)).count();
    let new_owners = declared().filter(|name| state.owners.of_limit(name).is_none()).count();
    let groups = (state.limits.explicit_count() + new_groups).max(state.owners.limit_count() + new_owners);
    limits::check_count("limits", groups, limit::explicit_groups_max(state))
}

fn plan_declared_limit(
    context: &ApplyContext,
    deploy: &Deploy,
    name: &Arc<str>,
    declared: &DeclaredLimit,
) -> Result<DeployAction, Refusal> {
    limits::check_name("limits", name)?;
    declared.rate.map_or(Ok(()), |rate| rate.check(&format!("limits.{name}")))?;
    check_owner(deploy, name, context.state.owners.of_limit(name).map(|owner| &owner.application))?;

    let Some(group) = context.state.limits.get(name).map(LimitGroup::without_removed).filter(LimitGroup::is_defined)
    else {
        return Ok(DeployAction::Create);
    };
    let LimitChange { max, rate, .. } = limit_change(context, name, *declared);
    let is_unchanged = max.is_none_or(|max| max == group.max) && rate.is_none_or(|rate| rate == group.rate);
    Ok(if is_unchanged { DeployAction::Unchanged } else { DeployAction::Update })
}

/// Sets what the application declares, and removes what it declared before. Any other setting is an operator's.
fn limit_change(context: &ApplyContext, name: &str, new: DeclaredLimit) -> LimitChange {
    let old = context.state.owners.of_limit(name).map_or_default(|owner| owner.declared);
    LimitChange {
        max: (new.max.is_some() || old.max.is_some()).then_some(new.max),
        rate: (new.rate.is_some() || old.rate.is_some()).then_some(new.rate),
        delay_ms: None,
    }
}

fn plan_queues(context: &ApplyContext, queues: &DeclaredQueues) -> Result<Vec<DeployChange>, Refusal> {
    limits::check_count("queues", queues.len(), limits::DEPLOYED_ITEMS_MAX)?;
    let state = &*context.state;
    let mut fair_queues = state.turns.fair_queues().len();
    let mut retained_queues = state.retention.all().len();

    let mut changes = Vec::new();
    for (name, declared) in queues {
        limits::check_queue("queues", name)?;
        context.view().authorize_new_job(name, None)?;
        declared.retention.check().map_err(|refusal| refusal.within(&format!("queues.{name}")))?;

        let was_fair = state.turns.is_fair(name);
        let has_new_fairness = declared.fair == Some(!was_fair);
        let has_new_retention = changes_retention(context, name, declared);
        fair_queues += usize::from(has_new_fairness && !was_fair);
        retained_queues += usize::from(has_new_retention && !state.retention.all().contains_key(name));
        limits::check_count("queues", fair_queues.max(retained_queues), limits::QUEUES_MAX)?;

        let action = if has_new_fairness || has_new_retention { DeployAction::Update } else { DeployAction::Unchanged };
        changes.push(DeployChange { item_type: DeployedType::Queue, name: name.clone(), action });
    }
    Ok(changes)
}

fn changes_retention(context: &ApplyContext, queue: &str, declared: &DeclaredQueue) -> bool {
    let old = context.state.retention.get(queue).settings;
    declared.retention.applied_to(old) != old
}

fn check_owner(deploy: &Deploy, name: &str, owner: Option<&Arc<str>>) -> Result<(), Refusal> {
    match owner.filter(|owner| **owner != deploy.application) {
        Some(owner) => Err(StateCause::OwnedByApplication { name: name.into(), application: (&**owner).into() }.into()),
        None => Ok(()),
    }
}

fn undeclared_action(deploy: &Deploy) -> DeployAction {
    if deploy.prune { DeployAction::Remove } else { DeployAction::Obsolete }
}

fn count(changes: &[DeployChange], action: DeployAction) -> usize {
    changes.iter().filter(|change| change.action == action).count()
}

fn apply_schedule(context: &mut ApplyContext, deploy: &Deploy, name: &Arc<str>, action: DeployAction) {
    let Some(definition) = deploy.schedules.get(name) else {
        schedule::remove(context, name).expect("a schedule loses its owner when it is removed");
        return context.state.owners.add_tombstone(&mut context.state.changes, name, context.index);
    };
    if action != DeployAction::Unchanged {
        schedule::put(context, name, definition, false).expect("the plan has checked the schedule");
    }
    context.state.owners.own_schedule(&mut context.state.changes, name, &deploy.application);
}

fn apply_limit(context: &mut ApplyContext, deploy: &Deploy, name: &Arc<str>) {
    let declared = deploy.limits.get(name).copied();
    let change = limit_change(context, name, declared.unwrap_or_default());
    if declared.is_some() {
        limit::apply_change(context, name, &change);
    } else {
        limit::remove(context, name, &change);
    }
    let owner = declared.map(|declared| LimitOwner { application: deploy.application.clone(), declared });
    context.state.owners.set_limit(&mut context.state.changes, name, owner);
}

/// The plan has made the checks of both commands, so neither is rejected.
fn apply_queue(context: &mut ApplyContext, name: &Arc<str>, declared: &DeclaredQueue) {
    if let Some(is_fair) = declared.fair {
        fair::set_fair(context, name, is_fair);
    }
    if changes_retention(context, name, declared) {
        queue_retention::configure(context, name, &declared.retention);
    }
}
