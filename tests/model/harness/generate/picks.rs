//! Generates job selections, priorities and delays.

use proptest::{collection::vec, prelude::*, sample::select};

/// The job that a step targets. The number selects one of the matching jobs, modulo their count.
#[derive(Clone, Copy, Debug)]
pub enum Pick {
    Live(usize),
    /// A job that has a lease, if any exists.
    Leased(usize),
    Any(usize),
    /// A job that failed and was suspended, if any exists.
    Failed(usize),
    /// All jobs of a group.
    Group(usize),
    /// Ten jobs by ID, starting at this job.
    From(usize),
    /// The job that was submitted last.
    Newest,
    Unknown,
}

pub fn picks() -> impl Strategy<Value = Vec<Pick>> {
    let several = prop_oneof![(0..3usize).prop_map(Pick::Group), any::<usize>().prop_map(Pick::From)];
    vec(prop_oneof![9 => pick(), 1 => several], 1..4)
}

pub fn pick() -> impl Strategy<Value = Pick> {
    prop_oneof![
        8 => any::<usize>().prop_map(Pick::Live),
        3 => any::<usize>().prop_map(Pick::Leased),
        6 => any::<usize>().prop_map(Pick::Any),
        2 => any::<usize>().prop_map(Pick::Failed),
        1 => Just(Pick::Unknown),
    ]
}

pub fn queue() -> impl Strategy<Value = usize> {
    0..3usize
}

pub fn priority() -> impl Strategy<Value = i64> {
    prop_oneof![3 => -2..3i64, 1 => select(vec![-20i64, 20])]
}

pub fn delay_ms() -> impl Strategy<Value = u64> {
    prop_oneof![1 => Just(0u64), 3 => 1..200u64, 1 => 1000..100_000u64]
}
