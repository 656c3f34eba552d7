//! A linearizability checker, which tests whether concurrent calls are consistent with some sequential order.
//!
//! This is the Wing and Gong search with Lowe's memoization, as used in porcupine. Each step picks a remaining call
//! that started before the earliest remaining completion, and continues from the resulting state.

use std::{collections::HashSet, hash::Hash};

/// The completion time of a call with an unknown outcome. The call may have taken effect at any time after it started,
/// or never.
pub const NEVER_COMPLETED: u64 = u64::MAX;

#[derive(Clone, Debug)]
pub struct TimedCall<C> {
    pub begun: u64,
    pub ended: u64,
    pub call: C,
}

/// Returns whether the calls are linearizable. `step` returns the state after a call, or `None` if the recorded outcome
/// is impossible in the given state. All timestamps must be distinct.
pub fn is_linearizable<S, C>(first: S, calls: &[TimedCall<C>], step: impl Fn(&S, &C) -> Option<S>) -> bool
where
    S: Clone + Eq + Hash,
{
    let mut visited = HashSet::new();
    let mut untried = vec![(vec![0_u64; calls.len().div_ceil(64)], first)];
    while let Some((taken, state)) = untried.pop() {
        // A call can be next only if it began before every other remaining call ended.
        let remaining_calls = || (0..calls.len()).filter(|at| taken[at / 64] >> (at % 64) & 1 == 0);
        let bound = remaining_calls().map(|at| calls[at].ended).min().unwrap_or(NEVER_COMPLETED);
        if bound == NEVER_COMPLETED {
            return true;
        }

        for at in remaining_calls().filter(|at| calls[*at].begun < bound) {
            let Some(next) = step(&state, &calls[at].call) else { continue };
            let mut taken = taken.clone();
            taken[at / 64] |= 1 << (at % 64);
            if visited.insert((taken.clone(), next.clone())) {
                untried.push((taken, next));
            }
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn register_reads_match_writes() {
        #[derive(Debug)]
        enum Call {
            Write(u8),
            Read(u8),
        }
        use Call::{Read, Write};

        let step = |state: &u8, call: &Call| match call {
            Write(value) => Some(*value),
            Read(value) => (state == value).then_some(*state),
        };

        for (calls, expect) in [
            (vec![(1, 2, Write(1)), (3, 4, Read(1))], true),
            (vec![(1, 2, Write(1)), (3, 4, Read(0))], false),
            (vec![(1, 4, Write(1)), (2, 3, Read(0))], true),
            (vec![(1, 6, Write(1)), (2, 3, Read(1)), (4, 5, Read(0))], false),
            (vec![(1, NEVER_COMPLETED, Write(1)), (2, 3, Read(0)), (4, 5, Read(1)), (6, 7, Read(1))], true),
            (vec![(1, NEVER_COMPLETED, Write(1)), (2, 3, Read(1)), (4, 5, Read(0))], false),
        ] {
            let calls: Vec<_> =
                calls.into_iter().map(|(begun, ended, call)| TimedCall { begun, ended, call }).collect();
            assert_eq!(is_linearizable(0, &calls, step), expect, "{calls:?}");
        }
    }
}
