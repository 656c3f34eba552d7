//! Fast failover after a crash. Unlike a lost machine, a dead process can be detected immediately.
//!
//! Each voter keeps one idle connection to the leader. If that connection closes *and* reconnecting fails with
//! `ECONNREFUSED`, the leader's process has exited. The voter then drops the lease that it granted to the leader and
//! requests pre-votes. Other voters grant them only if they detected the same crash or their election timeouts have
//! expired. Each node trusts only its own observation, so a firewall rule between two nodes cannot depose a leader.
//! Without `ECONNREFUSED` (a lost machine or a partition), the election timeouts apply as usual.
//!
//! A dying process closes its sockets one at a time. Between the close of the idle connection and the first
//! `ECONNREFUSED`, a new connection may still be accepted or reset. Neither outcome is evidence, so the voter retries.
//! If the listener closes during the handshake, Linux can even discard its end of the connection without a reset. The
//! voter therefore relies on a connection only after it has seen that the listener outlived the handshake.
//!
//! Reads stay linearizable, because they use the read index and not the lease. An old leader's actions outside Raft are
//! bounded by its [`CommandPermit`](crate::CommandPermit), which does not rely on the lease that a voter drops
//! here.

use std::{
    collections::BTreeSet,
    io,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use openraft::raft::TransferLeaderRequest;
use raftq_common::net::{connect, connect_to};
use tokio::{
    io::AsyncReadExt,
    net::TcpStream,
    time::{Instant, sleep, sleep_until, timeout},
};

use crate::{node_core::NodeCore, status::KnownLeader, types::Vote};

/// A live machine on the same network accepts or rejects a connection within this time. A timeout is not evidence.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(100);
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// The pause before the next attempt to connect to a leader that seems to be dying. It doubles each time, up to
/// [`RETRY_DELAY`].
const INITIAL_BACKOFF: Duration = Duration::from_millis(1);
/// Voters start their elections this far apart, so that the first candidate usually wins.
const ELECTION_STAGGER: Duration = Duration::from_millis(10);
/// A voter whose state lags its log by more than this many entries skips its turn. As the leader, it would have to
/// apply those entries before it could serve any request.
const APPLY_LAG_MAX: u64 = 256;
/// A voter that granted a pre-vote waits this long before it starts an election. Two concurrent candidates would depose
/// each other.
const PRE_VOTE_HOLDOFF_MS: u64 = 100;

/// Watches the current leader until the task is dropped.
pub async fn watch_leader(core: Arc<NodeCore>) {
    // Each leader gets one campaign. If no leader is elected, the ordinary election timeouts take over.
    let mut campaigned_against = None;
    loop {
        let vote = core.with_metrics(|metrics| metrics.vote);
        match core.leader().filter(|leader| leader.id != core.options.id) {
            Some(leader) if campaigned_against != Some(vote) => {
                if wait_for_process_exit(&core, &leader, vote).await {
                    campaigned_against = Some(vote);
                    campaign(&core, &leader, vote).await;
                }
            }
            _ => sleep(RETRY_DELAY).await,
        }
    }
}

/// Returns true once the leader's process, which was alive at the start of the call, has exited. Returns false if the
/// leader changes first or the initial connection fails.
async fn wait_for_process_exit(core: &NodeCore, leader: &KnownLeader, vote: Vote) -> bool {
    let Ok(connection) = connect(&leader.member.peer).await else {
        // This node has never seen the process alive, so a failed connection is not evidence of a crash.
        sleep(RETRY_DELAY).await;
        return false;
    };

    core.watched_leader.send_replace(Some(leader.id));
    let has_exited = reconnect_until_refused(connection, || core.with_metrics(|metrics| metrics.vote) == vote).await;
    core.watched_leader.send_replace(None);
    has_exited
}

/// Keeps a connection open and reconnects whenever it closes. Returns true on `ECONNREFUSED`, and false once the other
/// node is no longer the leader.
async fn reconnect_until_refused(mut connection: TcpStream, is_still_leader: impl Fn() -> bool) -> bool {
    let Ok(address) = connection.peer_addr() else { return false };
    let mut pause = INITIAL_BACKOFF;
    loop {
        // `connection` can be half-open if the listener closed during its handshake.
        if connect_to(address, CONNECT_TIMEOUT).await.is_err_and(|error| is_refusal(&error)) {
            return true;
        }

        let started_at = Instant::now();
        if !wait_for_close(&mut connection, &is_still_leader).await {
            return false;
        }
        if started_at.elapsed() > RETRY_DELAY {
            // The connection lasted, so this close is a new event and deserves a quick check.
            pause = INITIAL_BACKOFF;
        }

        // A live leader can close a connection too. Only a refusal shows that its process is gone.
        connection = loop {
            match connect_to(address, CONNECT_TIMEOUT).await {
                Ok(connection) => break connection,
                Err(error) if is_refusal(&error) => return true,
                Err(_) if !is_still_leader() => return false,
                Err(_) => back_off(&mut pause).await,
            }
        };
        back_off(&mut pause).await;
    }
}

fn is_refusal(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::ConnectionRefused
}

async fn back_off(pause: &mut Duration) {
    sleep(*pause).await;
    *pause = RETRY_DELAY.min(*pause * 2);
}

/// Waits until the connection closes. Returns false if the leader changes first.
async fn wait_for_close(connection: &mut TcpStream, is_still_leader: impl Fn() -> bool) -> bool {
    let mut byte = [0];
    loop {
        match timeout(RETRY_DELAY, connection.read(&mut byte)).await {
            Err(_) if is_still_leader() => {}
            Err(_) => return false,
            Ok(Ok(read)) if read > 0 => {}
            Ok(Ok(_) | Err(_)) => return true,
        }
    }
}

async fn campaign(core: &NodeCore, leader: &KnownLeader, vote: Vote) {
    let own_id = core.options.id;
    let voters = core.voters();
    if !voters.contains(&own_id) {
        return;
    }

    // This is not a warning: failover takes under a second, and a graceful shutdown of the leader looks the same.
    tracing::info!(leader = leader.id, term = vote.leader_id.term, "the leader's process has exited");
    let started_at = Instant::now();

    // Drop the lease immediately, so that this node can vote for the first candidate.
    drop_lease(core, leader, vote).await;

    let election_timeout = Duration::from_millis(core.options.raft.timers.election_max_ms);
    for delay in election_delays(own_id, leader.id, &voters).take_while(|delay| *delay < election_timeout) {
        sleep_until(started_at + delay).await;
        if core.with_metrics(|metrics| metrics.vote) != vote {
            // An election is already in progress or complete.
            return;
        }
        if has_granted_pre_vote(core) || is_behind(core) {
            continue;
        }

        let with_pre_vote = true;
        if let Err(error) = core.raft.trigger().elect(with_pre_vote).await {
            tracing::debug!(%error, "cannot start an election");
        }
    }
}

fn has_granted_pre_vote(core: &NodeCore) -> bool {
    let pre_vote_granted_ms = core.pre_vote_granted_ms.load(Ordering::Relaxed);
    pre_vote_granted_ms > 0
        && core.options.clock.monotonic_ms().saturating_sub(pre_vote_granted_ms) < PRE_VOTE_HOLDOFF_MS
}

fn is_behind(core: &NodeCore) -> bool {
    let last_index = core.metrics().last_log_index.unwrap_or(0);
    last_index.saturating_sub(*core.replica.watch_index().borrow()) > APPLY_LAG_MAX
}

/// Drops the lease that this node granted to the old leader. A leadership transfer that targets another node has
/// exactly this effect on this node. A heartbeat that is still in flight does not renew the lease.
async fn drop_lease(core: &NodeCore, leader: &KnownLeader, vote: Vote) {
    let transfer = TransferLeaderRequest::new(vote, leader.id, None);
    if let Err(error) = core.raft.handle_transfer_leader(transfer).await {
        tracing::debug!(%error, "cannot revoke the leader lease");
    }
}

/// The delays after which a voter starts an election, measured from when it detected the crash. Even the first voter
/// waits, so that the other voters can detect the crash too. Each voter retries in its next turn, because an earlier
/// candidate may have had a shorter log or may have contacted a node that had not detected the crash yet.
fn election_delays(own_id: u64, dead_leader: u64, voters: &BTreeSet<u64>) -> impl Iterator<Item = Duration> + use<> {
    let survivors: Vec<u64> = voters.iter().copied().filter(|id| *id != dead_leader).collect();
    let first_turn = 1 + survivors.iter().filter(|id| **id < own_id).count();
    let turns = (0..).map(move |round| first_turn + round * survivors.len());
    turns.map(|turn| ELECTION_STAGGER * u32::try_from(turn).unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    /// A leader's listener, and the connection that a voter keeps to it.
    async fn open_connection() -> (TcpListener, TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let connection = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (accepted, _) = listener.accept().await.unwrap();
        (listener, accepted, connection)
    }

    /// Accepts the connection with which the voter checks that the listener is still open.
    async fn accept_probe(listener: &TcpListener) {
        listener.accept().await.unwrap();
    }

    async fn soon<T>(future: impl Future<Output = T>) -> T {
        timeout(Duration::from_secs(20), future).await.expect("in time")
    }

    #[tokio::test]
    async fn crash_is_detected_when_sockets_close_in_sequence() {
        let (listener, accepted, connection) = open_connection().await;
        let dying = async {
            accept_probe(&listener).await;
            drop(accepted);
            // The voter connects again while the listener is open. One connection is accepted, one still waits in the
            // backlog.
            drop(listener.accept().await.unwrap());
            tokio::task::yield_now().await;
            drop(listener);
        };

        let (has_exited, ()) = soon(async { tokio::join!(reconnect_until_refused(connection, || true), dying) }).await;

        assert!(has_exited);
    }

    /// To the voter, a half-open connection looks like this one, which stays open and silent.
    #[tokio::test]
    async fn crash_during_handshake_is_detected() {
        let (listener, _accepted, connection) = open_connection().await;
        drop(listener);
        assert!(soon(reconnect_until_refused(connection, || true)).await);
    }

    #[tokio::test]
    async fn disconnect_from_live_leader_reconnects() {
        let (listener, accepted, connection) = open_connection().await;
        let (stays, changes) = tokio::sync::watch::channel(true);
        let living = async {
            accept_probe(&listener).await;
            drop(accepted);
            let next = listener.accept().await.expect("held again");
            stays.send_replace(false);
            next
        };

        let (has_exited, _next) =
            soon(async { tokio::join!(reconnect_until_refused(connection, || *changes.borrow()), living) }).await;

        assert!(!has_exited, "another leads, and the process listens still");
    }

    #[test]
    fn election_delays_rotate_in_id_order() {
        let three = BTreeSet::from([1, 2, 3]);
        for (own_id, dead_leader, voters, expect) in [
            (1, 3, three.clone(), [10, 30, 50]),
            (2, 3, three.clone(), [20, 40, 60]),
            (2, 1, three.clone(), [10, 30, 50]),
            (3, 1, three, [20, 40, 60]),
            (5, 2, BTreeSet::from([1, 2, 3, 4, 5]), [40, 80, 120]),
        ] {
            let delays: Vec<u128> =
                election_delays(own_id, dead_leader, &voters).take(3).map(|turn| turn.as_millis()).collect();
            assert_eq!(delays, expect, "{own_id} after {dead_leader}");
        }
    }
}
