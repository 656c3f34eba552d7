//! Fast failover after a crash. A process that died can be noticed at once, unlike a machine that is gone.
//!
//! Each voter keeps one idle connection to the leader. When it ends *and* a new connection is refused, the leader's
//! process is gone. The voter then drops the lease that it granted to the leader, and asks for pre-votes. Other voters
//! grant them only if they noticed the same, or if their timers ran out. Each node trusts only its own observation, so
//! one firewall rule between two nodes deposes no leader. If there is no refusal (machine gone, network cut), the
//! timers decide as usual.
//!
//! A dying process closes its sockets one by one. Between the end of the connection and the first refusal, a new
//! connection may still be accepted or reset. Neither is evidence, so the voter tries again.
//!
//! Reads stay linearizable, because they use the read index and not the lease. What an old leader does outside Raft
//! ends with its [`CommandPermit`](crate::raft::CommandPermit), which does not rely on the lease that a voter drops here.

use std::{
    collections::BTreeSet,
    io,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use openraft::raft::TransferLeaderRequest;
use tokio::{
    io::AsyncReadExt,
    net::TcpStream,
    time::{Instant, sleep, sleep_until, timeout},
};

use crate::connect::{connect, connect_to};
use crate::raft::{core::NodeCore, status::Leader, types::Vote};

/// A live machine on the same network accepts or refuses within this time. Silence is no evidence.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(100);
const RETRY: Duration = Duration::from_millis(50);
/// The pause before the next attempt to connect to a leader that seems to be dying. It doubles each time, up to
/// [`RETRY`].
const FIRST_PAUSE: Duration = Duration::from_millis(1);
/// Voters ask for votes one after the other with this distance, so that the first one is usually elected.
const STAGGER: Duration = Duration::from_millis(10);
/// A voter whose state is this many entries behind its log leaves the first turns to others. As leader it would have to
/// apply them before it could answer anybody.
const BEHIND_MAX: u64 = 256;
/// A voter that granted a pre-vote waits this long before it asks for votes itself. Two candidates at once would depose
/// each other.
const PROMISE_MS: u64 = 100;

/// Watches the current leader until the task is dropped.
pub async fn watch(core: Arc<NodeCore>) {
    let mut used = None;
    loop {
        let vote = core.metrics().vote;
        match core.leader().filter(|leader| leader.id != core.options.id) {
            Some(leader) if used != Some(vote) => {
                if process_died(&core, &leader, vote).await {
                    used = Some(vote);
                    ask_for_votes(&core, &leader, vote).await;
                }
            }
            _ => sleep(RETRY).await,
        }
    }
}

/// True once the leader's process is gone, which was alive when this was called. False if the leader changed meanwhile.
async fn process_died(core: &NodeCore, leader: &Leader, vote: Vote) -> bool {
    let Ok(line) = connect(&leader.member.peer).await else {
        // This node has never seen the process alive, so a refusal now is no evidence.
        sleep(RETRY).await;
        return false;
    };
    core.line_to.send_replace(Some(leader.id));
    let died = is_refused_after(line, || core.metrics().vote == vote).await;
    core.line_to.send_replace(None);
    died
}

/// Keeps a connection open and replaces it when it ends, until a new one is refused. False once the other node does not
/// lead any more.
async fn is_refused_after(mut line: TcpStream, leads: impl Fn() -> bool) -> bool {
    let Ok(address) = line.peer_addr() else { return false };
    let mut pause = FIRST_PAUSE;
    loop {
        let begun = Instant::now();
        if !has_ended(&mut line, &leads).await {
            return false;
        }
        if begun.elapsed() > RETRY {
            pause = FIRST_PAUSE;
        }
        line = loop {
            match connect_to(address, CONNECT_TIMEOUT).await {
                Ok(line) => break line,
                Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => return true,
                Err(_) if !leads() => return false,
                Err(_) => pause_longer(&mut pause).await,
            }
        };
        pause_longer(&mut pause).await;
    }
}

async fn pause_longer(pause: &mut Duration) {
    sleep(*pause).await;
    *pause = RETRY.min(*pause * 2);
}

/// Waits for the end of the connection. False if another node leads before that.
async fn has_ended(line: &mut TcpStream, leads: impl Fn() -> bool) -> bool {
    let mut byte = [0];
    loop {
        match timeout(RETRY, line.read(&mut byte)).await {
            Err(_) if leads() => {}
            Err(_) => return false,
            Ok(Ok(read)) if read > 0 => {}
            Ok(Ok(_) | Err(_)) => return true,
        }
    }
}

async fn ask_for_votes(core: &NodeCore, leader: &Leader, vote: Vote) {
    let (own, voters) = (core.options.id, core.voters());
    if !voters.contains(&own) {
        return;
    }
    // No warning: another node leads within a second, and a leader that was stopped in order ends like this too.
    tracing::info!(leader = leader.id, term = vote.leader_id.term, "the leader's process is gone");
    let begun = Instant::now();
    // At once, so that this node can grant its vote to the first candidate.
    drop_lease(core, leader, vote).await;
    let timers = Duration::from_millis(core.options.raft.timers.election_max_ms);
    for after in election_delays(own, leader.id, &voters).take_while(|after| *after < timers) {
        sleep_until(begun + after).await;
        if core.metrics().vote != vote {
            return;
        }
        if has_granted_pre_vote(core) || is_behind(core) {
            continue;
        }
        // Again, because a heartbeat that the leader sent before it died may have renewed the lease.
        drop_lease(core, leader, vote).await;
        if let Err(error) = core.raft.trigger().elect(true).await {
            tracing::debug!(%error, "election not begun");
        }
    }
}

fn has_granted_pre_vote(core: &NodeCore) -> bool {
    let promised_ms = core.promised_ms.load(Ordering::Relaxed);
    promised_ms > 0 && core.options.clock.monotonic_ms().saturating_sub(promised_ms) < PROMISE_MS
}

fn is_behind(core: &NodeCore) -> bool {
    let newest = core.metrics().last_log_index.unwrap_or(0);
    newest.saturating_sub(*core.replica.index().borrow()) > BEHIND_MAX
}

/// Drops the lease that this node granted to the old leader. A transfer of leadership to another node has that effect,
/// and no other one here.
async fn drop_lease(core: &NodeCore, leader: &Leader, vote: Vote) {
    let lift = TransferLeaderRequest::new(vote, leader.id, None);
    if let Err(error) = core.raft.handle_transfer_leader(lift).await {
        tracing::debug!(%error, "lease not lifted");
    }
}

/// The delays after which a voter asks for votes, counted from when it noticed the crash. Even the first voter waits,
/// so that the others can notice it too. Each voter asks again in its next turn: an earlier candidate may lack entries
/// that this voter has, or may have asked a node that had not noticed the crash.
fn election_delays(own: u64, dead: u64, voters: &BTreeSet<u64>) -> impl Iterator<Item = Duration> + use<> {
    let left: Vec<u64> = voters.iter().copied().filter(|id| *id != dead).collect();
    let place = left.iter().filter(|id| **id < own).count();
    (1..).map(move |round| STAGGER * u32::try_from(place + 1 + (round - 1) * left.len()).unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    /// A leader's listener, and the connection that a voter keeps to it.
    async fn held() -> (TcpListener, TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("listening");
        let line = TcpStream::connect(listener.local_addr().expect("bound")).await.expect("connected");
        let (accepted, _) = listener.accept().await.expect("accepted");
        (listener, accepted, line)
    }

    async fn soon<T>(what: impl Future<Output = T>) -> T {
        timeout(Duration::from_secs(20), what).await.expect("in time")
    }

    #[tokio::test]
    async fn process_that_closes_one_thing_after_the_other_is_seen_to_die() {
        let (listener, accepted, line) = held().await;
        let dying = async {
            drop(accepted);
            // The voter connects again while the listener is open. One connection is accepted, one still waits in the
            // backlog.
            drop(listener.accept().await.expect("accepted"));
            tokio::task::yield_now().await;
            drop(listener);
        };
        let (died, ()) = soon(async { tokio::join!(is_refused_after(line, || true), dying) }).await;
        assert!(died);
    }

    #[tokio::test]
    async fn process_that_hangs_up_and_lives_is_held_again() {
        let (listener, accepted, line) = held().await;
        let (stays, changes) = tokio::sync::watch::channel(true);
        let living = async {
            drop(accepted);
            let next = listener.accept().await.expect("held again");
            stays.send_replace(false);
            next
        };
        let (died, _next) = soon(async { tokio::join!(is_refused_after(line, || *changes.borrow()), living) }).await;
        assert!(!died, "another leads, and the process listens still");
    }

    #[test]
    fn turns_are_in_order_of_ids_and_come_again() {
        let three = BTreeSet::from([1, 2, 3]);
        for (own, dead, voters, expect) in [
            (1, 3, three.clone(), [10, 30, 50]),
            (2, 3, three.clone(), [20, 40, 60]),
            (2, 1, three.clone(), [10, 30, 50]),
            (3, 1, three, [20, 40, 60]),
            (5, 2, BTreeSet::from([1, 2, 3, 4, 5]), [40, 80, 120]),
        ] {
            let delays: Vec<u128> = election_delays(own, dead, &voters).take(3).map(|turn| turn.as_millis()).collect();
            assert_eq!(delays, expect, "{own} after {dead}");
        }
    }
}
