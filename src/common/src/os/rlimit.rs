//! Raises this process's file descriptor limit.
//!
//! The soft limit is usually 1024, for compatibility with programs that call `select`. A node needs more: one
//! connection per waiting claim and one file per table in its stores. The load generator also needs more, because it
//! holds the client side of those connections.

use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// Allows 10,000 waiting claims plus headroom.
const CLIENTS_MAX: u64 = 16_384;
/// Descriptors reserved for files, peers and the pool. A node exits if it cannot open a log file.
const RESERVED: u64 = 1_024;
/// A node should warn if its client connection limit is lower than this.
pub const CLIENTS_WARN_BELOW: usize = 4_096;

/// Raises the soft limit to the hard limit and returns the resulting limit. On failure, the old limit remains, and the
/// error surfaces when an operation runs out of descriptors.
pub fn raise_limit() -> u64 {
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else { return 0 };
    match setrlimit(Resource::RLIMIT_NOFILE, hard, hard) {
        Ok(()) => hard,
        Err(_) => soft,
    }
}

/// Returns the current soft limit.
pub fn limit() -> u64 {
    getrlimit(Resource::RLIMIT_NOFILE).map_or(0, |(soft, _)| soft)
}

/// How a node divides its file descriptors among connection types.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DescriptorBudget {
    /// Client connections.
    pub clients: usize,
    /// Connections that forward client requests to the leader.
    pub forwards: usize,
    /// Connections to the peer port, whether or not they come from cluster members.
    pub members: usize,
}

impl DescriptorBudget {
    pub fn from_limit(limit: u64) -> Self {
        let reserved = RESERVED.min(limit / 2);
        let quarter = reserved / 4;
        let clients = (limit - reserved).min(CLIENTS_MAX);
        let forwards = (limit - reserved - clients + quarter).min(CLIENTS_MAX);
        let [clients, forwards, members] =
            [clients, forwards, quarter].map(|count| usize::try_from(count.max(1)).unwrap_or(usize::MAX));
        Self { clients, forwards, members }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn raise_limit_reaches_the_hard_limit() {
        let hard = getrlimit(Resource::RLIMIT_NOFILE).unwrap().1;
        assert_eq!(raise_limit(), hard);
        assert_eq!(getrlimit(Resource::RLIMIT_NOFILE).unwrap().0, hard);
    }

    #[test]
    fn descriptor_budget_reserves_files_under_low_limit() {
        for (limit, clients, forwards, members) in [
            (256, 128, 32, 32),
            (1_024, 512, 128, 128),
            (4_096, 3_072, 256, 256),
            (65_536, 16_384, 16_384, 256),
            (u64::MAX, 16_384, 16_384, 256),
            (0, 1, 1, 1),
        ] {
            assert_eq!(DescriptorBudget::from_limit(limit), DescriptorBudget { clients, forwards, members }, "{limit}");
        }
    }
}
