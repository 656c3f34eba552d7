//! Defines the steps of the strategy and their frequencies.
//!
//! The weights, the ranges and the order of the alternatives determine which log a seed produces.

use proptest::{collection::vec, option, prelude::*};
use raftq_types::command::CancelHow;

use super::{
    leases::{ClaimSeed, ItemSeed, claim, item},
    picks::{Pick, delay_ms, pick, picks, priority, queue},
    schedules::{ScheduleSeed, schedule},
    settings::{PoolSeed, SettingsSeed, WorkerSeed, pool, settings, worker},
    specs::{FailureCommand, SpecSeed, failure_command, spec},
};

// There are few names of each kind, so that steps often refer to the same one.
const WORKERS: usize = 4;
const SCHEDULES: usize = 3;
const LIMIT_GROUPS: usize = 2;
const RESOURCE_GROUPS: usize = 3;
const ENVIRONMENTS: usize = 4;

/// One request in abstract form. It refers to jobs, queues and workers by number, and the request builder resolves
/// those numbers in the current state.
#[derive(Clone, Debug)]
pub enum Step {
    Tick {
        hold_wall: bool,
    },
    Submit {
        specs: Vec<SpecSeed>,
        atomic: bool,
        /// Skips jobs whose unique key belongs to a successful job.
        once: bool,
    },
    Claim(ClaimSeed),
    Leases {
        items: Vec<ItemSeed>,
        claim: Option<ClaimSeed>,
    },
    Cancel {
        picks: Vec<Pick>,
        how: CancelHow,
        has_text: bool,
    },
    Requeue(Vec<Pick>),
    Hold {
        picks: Vec<Pick>,
        has_text: bool,
    },
    Priority {
        picks: Vec<Pick>,
        priority: i64,
    },
    Archive(Vec<Pick>),
    Autoarchive {
        age_ms: Option<u64>,
        limit: u32,
        follow: bool,
    },
    Delete(Vec<Pick>),
    /// Replaces the fields of the job's spec that this seed sets.
    Edit {
        pick: Pick,
        changes: Option<SpecSeed>,
        /// Whether the job is unchanged since it was read. With `None`, the edit does not specify when the job was
        /// read.
        is_current: Option<bool>,
    },
    /// A request that exceeds a size limit.
    Oversized {
        step: Box<Step>,
        /// Chooses the limit if the request has two: the number of job IDs, or else the length of its reason or the
        /// number of its queues.
        has_too_many_items: bool,
    },
    /// Sets one numeric field of the request to an extreme value that a client can send.
    Boundary {
        step: Box<Step>,
        /// Selects one of the numeric fields, modulo their count.
        field_index: usize,
        /// Selects one of the extreme values, modulo their count.
        value_index: usize,
    },
    /// A job command that is sent as a chunk of a bulk call.
    Chunk {
        step: Box<Step>,
        selection: Selection,
    },
    /// A command that is conditional on the job being unchanged.
    IfVersion {
        pick: Pick,
        is_current: bool,
        then: Box<Step>,
    },
    Drain {
        drained: bool,
        has_reason: bool,
    },
    Pause {
        queue: Option<usize>,
        paused: bool,
    },
    PauseFor {
        queue: Option<usize>,
        for_ms: u64,
    },
    Pool(PoolSeed),
    Limit {
        name: usize,
        max: Option<u32>,
    },
    ClusterPolicy(SettingsSeed),
    /// Sets or removes the failure notification command.
    FailureCommand {
        policy: SettingsSeed,
        command: Option<FailureCommand>,
    },
    /// Submits a notification job for a failure.
    Notify {
        pick: usize,
        job: Option<SpecSeed>,
    },
    Worker {
        id: usize,
        change: WorkerSeed,
    },
    Environment(usize),
    /// A command that [`super::features`] draws from this seed.
    Feature(u64),
    /// Resets a resource group's learned values.
    ForgetResourceGroup(usize),
    ForgetQueue(usize),
    Schedule {
        name: usize,
        change: ScheduleSeed,
    },
}

/// How the jobs of a chunk were selected.
#[derive(Clone, Copy, Debug)]
pub enum Selection {
    ById,
    Unchanged,
    /// Selected by a filter, after which every second job changed.
    HalfChanged,
}

pub fn step() -> BoxedStrategy<Step> {
    let boundary = (request_with_numbers(), any::<usize>(), any::<usize>())
        .prop_map(|(step, field_index, value_index)| Step::Boundary { step: Box::new(step), field_index, value_index });
    prop_oneof![
        30 => regular_step(),
        1 => boundary,
    ]
    .boxed()
}

/// Generates client requests that have numeric fields.
fn request_with_numbers() -> BoxedStrategy<Step> {
    prop_oneof![
        6 => vec(spec(), 1..2).prop_map(|specs| Step::Submit { specs, atomic: false, once: false }),
        2 => claim().prop_map(Step::Claim),
        6 => vec(item(), 1..2).prop_map(|items| Step::Leases { items, claim: None }),
        1 => job_command(),
        1 => edit(),
        4 => setting(),
        2 => worker_change(),
        1 => schedule_change(),
    ]
    .boxed()
}

fn regular_step() -> BoxedStrategy<Step> {
    prop_oneof![
        10 => prop::bool::weighted(0.1).prop_map(|hold_wall| Step::Tick { hold_wall }),
        14 => (vec(spec(), 0..4), prop::bool::weighted(0.3), prop::bool::weighted(0.2))
            .prop_map(|(specs, atomic, once)| Step::Submit { specs, atomic, once }),
        24 => claim().prop_map(Step::Claim),
        30 => (vec(item(), 1..4), option::weighted(0.3, claim())).prop_map(|(items, claim)| Step::Leases { items, claim }),
        4 => (any::<usize>(), stopping_cancel_mode(), any::<bool>())
            .prop_map(|(pick, how, has_text)| Step::Cancel { picks: vec![Pick::Leased(pick)], how, has_text }),
        21 => job_command(),
        2 => (prop_oneof![8 => job_command(), 1 => oversized(job_command())], selection())
            .prop_map(|(step, selection)| Step::Chunk { step: Box::new(step), selection }),
        1 => oversized(prop_oneof![job_command(), request_with_size_limit()]),
        2 => (pick(), prop::bool::weighted(0.7), job_command())
            .prop_map(|(pick, is_current, then)| Step::IfVersion { pick, is_current, then: Box::new(then) }),
        3 => edit(),
        1 => (prop::bool::weighted(0.7), edit()).prop_map(|(is_current, then)| conditional_edit(is_current, then)),
        1 => (option::of(prop_oneof![Just(0u64), 1..100_000u64]), 0..4u32, any::<bool>())
            .prop_map(|(age_ms, limit, follow)| Step::Autoarchive { age_ms, limit, follow }),
        10 => setting(),
        10 => any::<u64>().prop_map(Step::Feature),
        5 => worker_change(),
        10 => schedule_change(),
    ]
    .boxed()
}

fn worker_change() -> impl Strategy<Value = Step> {
    (0..WORKERS, worker()).prop_map(|(id, change)| Step::Worker { id, change })
}

fn schedule_change() -> impl Strategy<Value = Step> {
    (0..SCHEDULES, schedule()).prop_map(|(name, change)| Step::Schedule { name, change })
}

pub fn any_cancel_mode() -> impl Strategy<Value = CancelHow> {
    (0..3u8).prop_map(cancel_mode)
}

/// Generates the modes that can stop a running job.
fn stopping_cancel_mode() -> impl Strategy<Value = CancelHow> {
    (1..3u8).prop_map(cancel_mode)
}

fn cancel_mode(index: u8) -> CancelHow {
    [CancelHow::Waiting, CancelHow::Kill, CancelHow::AfterOp][usize::from(index)]
}

fn oversized(step: impl Strategy<Value = Step>) -> impl Strategy<Value = Step> {
    (step, any::<bool>())
        .prop_map(|(step, has_too_many_items)| Step::Oversized { step: Box::new(step), has_too_many_items })
}

/// Generates the requests, other than job commands, that [`Step::Oversized`] can make too large.
fn request_with_size_limit() -> impl Strategy<Value = Step> {
    prop_oneof![
        vec(spec(), 0..1).prop_map(|specs| Step::Submit { specs, atomic: false, once: false }),
        claim().prop_map(Step::Claim),
        vec(item(), 1..2).prop_map(|items| Step::Leases { items, claim: None }),
        Just(Step::Autoarchive { age_ms: None, limit: 1, follow: false }),
        any::<bool>().prop_map(|drained| Step::Drain { drained, has_reason: true }),
    ]
}

/// Generates a command that returns one result per job.
fn job_command() -> BoxedStrategy<Step> {
    prop_oneof![
        5 => (picks(), any_cancel_mode(), any::<bool>())
            .prop_map(|(picks, how, has_text)| Step::Cancel { picks, how, has_text }),
        5 => picks().prop_map(Step::Requeue),
        2 => (picks(), any::<bool>()).prop_map(|(picks, has_text)| Step::Hold { picks, has_text }),
        3 => (picks(), priority()).prop_map(|(picks, priority)| Step::Priority { picks, priority }),
        2 => picks().prop_map(Step::Archive),
        2 => picks().prop_map(Step::Delete),
    ]
    .boxed()
}

fn edit() -> BoxedStrategy<Step> {
    (pick(), option::weighted(0.9, spec()), option::weighted(0.3, prop::bool::weighted(0.7)))
        .prop_map(|(pick, changes, is_current)| Step::Edit { pick, changes, is_current })
        .boxed()
}

fn selection() -> impl Strategy<Value = Selection> {
    prop_oneof![Just(Selection::ById), Just(Selection::Unchanged), Just(Selection::HalfChanged)]
}

/// Makes an edit conditional on the job being unchanged since the client read it.
fn conditional_edit(is_current: bool, then: Step) -> Step {
    let Step::Edit { pick, .. } = then else { panic!("the step is not an edit") };
    Step::IfVersion { pick, is_current, then: Box::new(then) }
}

fn setting() -> BoxedStrategy<Step> {
    prop_oneof![
        2 => (prop::bool::weighted(0.25), any::<bool>())
            .prop_map(|(drained, has_reason)| Step::Drain { drained, has_reason }),
        2 => (option::of(queue()), prop::bool::weighted(0.25)).prop_map(|(queue, paused)| Step::Pause { queue, paused }),
        1 => (option::of(queue()), delay_ms()).prop_map(|(queue, for_ms)| Step::PauseFor { queue, for_ms }),
        2 => pool().prop_map(Step::Pool),
        2 => (0..LIMIT_GROUPS, option::of(0..4u32)).prop_map(|(name, max)| Step::Limit { name, max }),
        3 => settings().prop_map(Step::ClusterPolicy),
        1 => (settings(), option::weighted(0.8, failure_command()))
            .prop_map(|(policy, command)| Step::FailureCommand { policy, command }),
        1 => (any::<usize>(), option::weighted(0.8, spec())).prop_map(|(pick, job)| Step::Notify { pick, job }),
        1 => (0..ENVIRONMENTS).prop_map(Step::Environment),
        1 => (0..RESOURCE_GROUPS).prop_map(Step::ForgetResourceGroup),
        1 => queue().prop_map(Step::ForgetQueue),
    ]
        .boxed()
}
