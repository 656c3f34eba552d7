//! Defines the steps of the strategy and their frequencies.

use proptest::{collection::vec, option, prelude::*};

use super::{
    leases::{ClaimSeed, ItemSeed, claim, item},
    picks::{Pick, delay_ms, pick, picks, priority, queue},
    schedules::{ScheduleSeed, schedule},
    settings::{PoolSeed, SettingsSeed, WorkerSeed, pool, settings, worker},
    specs::{FailureCommand, SpecSeed, failure_command, spec},
};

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
        how: u8,
        has_text: bool,
    },
    Kick(Vec<Pick>),
    Bury {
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
        to: Option<SpecSeed>,
        /// Whether the job is unchanged since it was read. With `None`, the edit does not specify when the job was
        /// read.
        is_current: Option<bool>,
    },
    /// A request with too many items.
    Oversized {
        verb: Box<Step>,
        many: bool,
    },
    /// Sets one numeric field of the request to an extreme value that a client can send.
    Boundary {
        step: Box<Step>,
        which: usize,
        odd: usize,
    },
    /// A job command that is sent as a chunk of a bulk call.
    Chunk {
        verb: Box<Step>,
        chosen: Selection,
    },
    /// A command that is conditional on the job being unchanged.
    If {
        pick: Pick,
        is_current: bool,
        then: Box<Step>,
    },
    Drain {
        drained: bool,
        reason: bool,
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
    Tell {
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
    Forget(usize),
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
    let odd = (numbered(), any::<usize>(), any::<usize>());
    prop_oneof![
        30 => ordinary(),
        1 => odd.prop_map(|(step, which, odd)| Step::Boundary { step: Box::new(step), which, odd }),
    ]
    .boxed()
}

/// Generates client requests that have numeric fields.
fn numbered() -> BoxedStrategy<Step> {
    prop_oneof![
        6 => vec(spec(), 1..2).prop_map(|specs| Step::Submit { specs, atomic: false, once: false }),
        2 => claim().prop_map(Step::Claim),
        6 => vec(item(), 1..2).prop_map(|items| Step::Leases { items, claim: None }),
        1 => verb(),
        1 => edit(),
        4 => setting(),
        2 => (0..4usize, worker()).prop_map(|(id, change)| Step::Worker { id, change }),
        1 => (0..3usize, schedule()).prop_map(|(name, change)| Step::Schedule { name, change }),
    ]
    .boxed()
}

fn ordinary() -> BoxedStrategy<Step> {
    prop_oneof![
        10 => prop::bool::weighted(0.1).prop_map(|hold_wall| Step::Tick { hold_wall }),
        14 => (vec(spec(), 0..4), prop::bool::weighted(0.3), prop::bool::weighted(0.2))
            .prop_map(|(specs, atomic, once)| Step::Submit { specs, atomic, once }),
        24 => claim().prop_map(Step::Claim),
        30 => (vec(item(), 1..4), option::weighted(0.3, claim())).prop_map(|(items, claim)| Step::Leases { items, claim }),
        4 => (any::<usize>(), 1..3u8, any::<bool>())
            .prop_map(|(pick, how, has_text)| Step::Cancel { picks: vec![Pick::Held(pick)], how, has_text }),
        21 => verb(),
        2 => (prop_oneof![8 => verb(), 1 => oversized(verb())], chosen())
            .prop_map(|(verb, chosen)| Step::Chunk { verb: Box::new(verb), chosen }),
        1 => oversized(prop_oneof![verb(), countable()]),
        2 => (pick(), prop::bool::weighted(0.7), verb())
            .prop_map(|(pick, is_current, then)| Step::If { pick, is_current, then: Box::new(then) }),
        3 => edit(),
        1 => (prop::bool::weighted(0.7), edit()).prop_map(|(is_current, then)| condition(is_current, then)),
        1 => (option::of(prop_oneof![Just(0u64), 1..100_000u64]), 0..4u32, any::<bool>())
            .prop_map(|(age_ms, limit, follow)| Step::Autoarchive { age_ms, limit, follow }),
        10 => setting(),
10 => any::<u64>().prop_map(Step::Feature),
        5 => (0..4usize, worker()).prop_map(|(id, change)| Step::Worker { id, change }),
        10 => (0..3usize, schedule()).prop_map(|(name, change)| Step::Schedule { name, change }),
    ]
    .boxed()
}

fn oversized(verb: impl Strategy<Value = Step>) -> impl Strategy<Value = Step> {
    (verb, any::<bool>()).prop_map(|(verb, many)| Step::Oversized { verb: Box::new(verb), many })
}

/// Generates other requests whose number or duration can be out of range.
fn countable() -> impl Strategy<Value = Step> {
    prop_oneof![
        vec(spec(), 0..1).prop_map(|specs| Step::Submit { specs, atomic: false, once: false }),
        claim().prop_map(Step::Claim),
        vec(item(), 1..2).prop_map(|items| Step::Leases { items, claim: None }),
        Just(Step::Autoarchive { age_ms: None, limit: 1, follow: false }),
        any::<bool>().prop_map(|drained| Step::Drain { drained, reason: true }),
    ]
}

/// Generates a command that returns one result per job.
fn verb() -> BoxedStrategy<Step> {
    prop_oneof![
        5 => (picks(), 0..3u8, any::<bool>()).prop_map(|(picks, how, has_text)| Step::Cancel { picks, how, has_text }),
        5 => picks().prop_map(Step::Kick),
        2 => (picks(), any::<bool>()).prop_map(|(picks, has_text)| Step::Bury { picks, has_text }),
        3 => (picks(), priority()).prop_map(|(picks, priority)| Step::Priority { picks, priority }),
        2 => picks().prop_map(Step::Archive),
        2 => picks().prop_map(Step::Delete),
    ]
    .boxed()
}

fn edit() -> BoxedStrategy<Step> {
    (pick(), option::weighted(0.9, spec()), option::weighted(0.3, prop::bool::weighted(0.7)))
        .prop_map(|(pick, to, is_current)| Step::Edit { pick, to, is_current })
        .boxed()
}

fn chosen() -> impl Strategy<Value = Selection> {
    prop_oneof![Just(Selection::ById), Just(Selection::Unchanged), Just(Selection::HalfChanged)]
}

/// Makes an edit conditional on the job being unchanged since the client read it.
fn condition(is_current: bool, then: Step) -> Step {
    let Step::Edit { pick, .. } = then else { panic!("only edits come here") };
    Step::If { pick, is_current, then: Box::new(then) }
}

fn setting() -> BoxedStrategy<Step> {
    prop_oneof![
        2 => (prop::bool::weighted(0.25), any::<bool>()).prop_map(|(drained, reason)| Step::Drain { drained, reason }),
        2 => (option::of(queue()), prop::bool::weighted(0.25)).prop_map(|(queue, paused)| Step::Pause { queue, paused }),
        1 => (option::of(queue()), delay_ms()).prop_map(|(queue, for_ms)| Step::PauseFor { queue, for_ms }),
        2 => pool().prop_map(Step::Pool),
        2 => (0..2usize, option::of(0..4u32)).prop_map(|(name, max)| Step::Limit { name, max }),
        3 => settings().prop_map(Step::ClusterPolicy),
        1 => (settings(), option::weighted(0.8, failure_command()))
            .prop_map(|(policy, command)| Step::FailureCommand { policy, command }),
        1 => (any::<usize>(), option::weighted(0.8, spec())).prop_map(|(pick, job)| Step::Tell { pick, job }),
        1 => (0..4usize).prop_map(Step::Environment),
        1 => (0..3usize).prop_map(Step::Forget),
        1 => queue().prop_map(Step::ForgetQueue),
    ]
        .boxed()
}
