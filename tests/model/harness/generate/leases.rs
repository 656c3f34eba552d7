//! Generates worker calls.

use proptest::{collection::vec, option, prelude::*, sample::select};

use super::{
    picks::{Pick, delay_ms, pick, picks, priority, queue},
    settings::{Amounts, amounts},
    specs::{SpecSeed, spec},
};

#[derive(Clone, Debug, Default)]
pub struct ClaimSeed {
    pub worker: usize,
    pub pool: bool,
    pub queues: Vec<usize>,
    pub ids: Option<Vec<Pick>>,
    /// Applies only to a claim by ID.
    pub any_state: bool,
    pub kind: Option<usize>,
    pub max: u32,
    pub lease_ms: Option<u64>,
    pub start: bool,
    pub free: Option<FreeSeed>,
    pub resource_group: Option<usize>,
}

/// The free resources that a claim reports.
#[derive(Clone, Copy, Debug)]
pub enum FreeSeed {
    Amounts(Amounts),
    /// The resources that remain after subtracting the jobs that the worker holds.
    Left,
}

#[derive(Clone, Debug)]
pub struct ItemSeed {
    pub lease: LeaseChoice,
    pub action: ActionSeed,
}

/// The lease that a call refers to.
#[derive(Clone, Copy, Debug)]
pub enum LeaseChoice {
    /// A current lease.
    Current(usize),
    /// Any lease that was ever granted: ended, replaced, or current.
    Granted(usize),
    /// The newest lease.
    Latest,
    /// A lease that was never granted.
    MadeUp(Pick),
    /// An exact retry of an earlier call.
    Again(usize),
}

/// How a finish handles rejected child jobs.
#[derive(Clone, Copy, Debug)]
pub enum RefusedChildren {
    Reported,
    RejectFinish,
    Deferred,
}

#[derive(Clone, Debug)]
pub enum ActionSeed {
    /// With or without a process ID.
    Start {
        pid: Option<u32>,
    },
    Touch {
        lines: usize,
        line_bytes: usize,
        seq: Option<u64>,
        progress: Option<u8>,
        checkpoint: Option<u8>,
        oversized: Option<OversizedField>,
    },
    Success {
        children: Vec<SpecSeed>,
        refused: RefusedChildren,
        result: ResultSeed,
        report: ReportSeed,
        remove: bool,
    },
    Failure {
        reason: &'static str,
        retryable: Option<bool>,
        delay_ms: Option<u64>,
        report: ReportSeed,
    },
    Release {
        delay_ms: u64,
        has_text: bool,
        priority: Option<i64>,
    },
    GiveUp {
        has_text: bool,
        priority: Option<i64>,
    },
}

/// The result that a finish reports.
#[derive(Clone, Copy, Debug)]
pub enum ResultSeed {
    None,
    Small,
    /// Fills the job's remaining size budget, up to this many bytes.
    Filling(usize),
    /// Exceeds the job's remaining size budget by one byte.
    TooLarge,
}

/// The measurements and output of an attempt.
#[derive(Clone, Debug, Default)]
pub struct ReportSeed {
    pub lines: usize,
    pub line_bytes: usize,
    pub seq: Option<u64>,
    pub wall_ms: Option<u64>,
    pub peak_mb: Option<u64>,
    /// Exit code, CPU time, shell and error.
    pub more: Option<i32>,
    /// How many bytes the command wrote to standard output and error.
    pub outputs: [Option<usize>; 2],
    pub oversized: Option<OversizedField>,
}

/// The field of a call that is one byte too long.
#[derive(Clone, Copy, Debug)]
pub enum OversizedField {
    Error,
    Stdout,
    Stderr,
    Line,
    Progress,
    Checkpoint,
}

const REASONS: [&str; 18] = [
    "exit_nonzero",
    "signal",
    "ram",
    "time",
    "not_executable",
    "not_found",
    "invalid_exit",
    "killed",
    "cwd_missing",
    "env_invalid",
    "start_failed",
    "resources_impossible",
    "interrupted",
    "lost_contact",
    "preceding_op",
    "dependency",
    "disk on fire",
    "",
];

pub fn claim() -> BoxedStrategy<ClaimSeed> {
    let max = prop_oneof![60 => 1..4u32, 1 => select(vec![0u32, 1_001])];
    let wanted = (vec(queue(), 1..4), option::weighted(0.15, picks()), any::<bool>());
    (
        0..3usize,
        prop::bool::weighted(0.4),
        wanted,
        option::weighted(0.1, 0..3usize),
        max,
        option::weighted(0.2, prop_oneof![20 => select(vec![100u64, 5_000]), 1 => select(vec![99u64, 86_400_001])]),
        any::<bool>(),
        option::weighted(0.4, prop_oneof![amounts().prop_map(FreeSeed::Amounts), Just(FreeSeed::Left)]),
        option::weighted(0.05, 0..2usize),
    )
        .prop_map(|(worker, pool, (queues, ids, any_state), kind, max, lease_ms, start, free, resource_group)| {
            ClaimSeed { worker, pool, queues, ids, any_state, kind, max, lease_ms, start, free, resource_group }
        })
        .boxed()
}

pub fn item() -> BoxedStrategy<ItemSeed> {
    let lease = prop_oneof![
        12 => any::<usize>().prop_map(LeaseChoice::Current),
        4 => any::<usize>().prop_map(LeaseChoice::Granted),
        1 => pick().prop_map(LeaseChoice::MadeUp),
        2 => any::<usize>().prop_map(LeaseChoice::Again),
    ];
    (lease, action()).prop_map(|(lease, action)| ItemSeed { lease, action }).boxed()
}

fn action() -> BoxedStrategy<ActionSeed> {
    let failure = (select(&REASONS[..]), option::of(any::<bool>()), option::weighted(0.2, delay_ms()), report());
    let children = option::weighted(0.2, vec(spec(), 0..3));
    let refused = select(vec![RefusedChildren::Reported, RefusedChildren::RejectFinish, RefusedChildren::Deferred]);
    let success = (children, refused, result(), report(), prop::bool::weighted(0.2));
    let value = || option::weighted(0.3, any::<u8>());
    let oversized = select(vec![OversizedField::Line, OversizedField::Progress, OversizedField::Checkpoint]);
    let touch = (0..3usize, line_bytes(), option::of(0..6u64), value(), value(), option::weighted(0.02, oversized));

    prop_oneof![
        6 => option::weighted(0.3, 100..105u32).prop_map(|pid| ActionSeed::Start { pid }),
        4 => touch.prop_map(|(lines, line_bytes, seq, progress, checkpoint, oversized)| {
            ActionSeed::Touch { lines, line_bytes, seq, progress, checkpoint, oversized }
        }),
        8 => success.prop_map(|(children, refused, result, report, remove)| {
            ActionSeed::Success { children: children.unwrap_or_default(), refused, result, report, remove }
        }),
        8 => failure.prop_map(|(reason, retryable, delay_ms, report)| {
            ActionSeed::Failure { reason, retryable, delay_ms, report }
        }),
        4 => (delay_ms(), any::<bool>(), option::weighted(0.3, priority()))
            .prop_map(|(delay_ms, has_text, priority)| ActionSeed::Release { delay_ms, has_text, priority }),
        1 => (any::<bool>(), option::weighted(0.3, priority()))
            .prop_map(|(has_text, priority)| ActionSeed::GiveUp { has_text, priority }),
    ]
    .boxed()
}

fn result() -> impl Strategy<Value = ResultSeed> {
    prop_oneof![
        40 => Just(ResultSeed::None),
        40 => Just(ResultSeed::Small),
        1 => prop_oneof![Just(0usize), 1..200usize, 1_000..80_000usize].prop_map(ResultSeed::Filling),
        1 => Just(ResultSeed::TooLarge),
    ]
}

fn report() -> BoxedStrategy<ReportSeed> {
    let oversized =
        select(vec![OversizedField::Error, OversizedField::Stdout, OversizedField::Stderr, OversizedField::Line]);
    let lines = (0..3usize, line_bytes(), option::of(0..6u64));

    (
        lines,
        option::of(prop_oneof![1 => Just(0), 3 => 0..4000u64]),
        option::of(peak_mb()),
        option::of(-1..3i32),
        outputs(),
        option::weighted(0.02, oversized),
    )
        .prop_map(|((lines, line_bytes, seq), wall_ms, peak_mb, more, outputs, oversized)| ReportSeed {
            lines,
            line_bytes,
            seq,
            wall_ms,
            peak_mb,
            more,
            outputs,
            oversized,
        })
        .boxed()
}

fn line_bytes() -> impl Strategy<Value = usize> {
    prop_oneof![9 => 0..9usize, 1 => Just(4_096usize)]
}

pub fn outputs() -> impl Strategy<Value = [Option<usize>; 2]> {
    let bytes = || option::of(prop_oneof![8 => 0..30usize, 1 => 30..3_000usize, 1 => Just(65_536usize)]);
    [bytes(), bytes()]
}

fn peak_mb() -> impl Strategy<Value = u64> {
    prop_oneof![1 => Just(0), 4 => 0..500u64, 1 => 8_000..9_000u64]
}
