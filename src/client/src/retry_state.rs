//! Tracks the attempts of one call: their timeouts, the backoff between attempts, and the final error.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use hyper_util::client::legacy::connect::CaptureConnection;
use raftq_api::ErrorBody;
use raftq_common::net::{Authority, address_count};
use raftq_types::error_code::ErrorCode;
use tokio::time::Instant;

use super::{
    Call, ClientError, ClientInner,
    call::AttemptHeaders,
    retry::{self, RetryDecision},
    transport::oversized_message,
};

/// The state of one call over all its attempts.
pub(super) struct RetryState<'a> {
    shared: &'a ClientInner,
    call: &'a Call,
    key: Option<Arc<str>>,
    started: Instant,
    /// The number of failed attempts.
    failures: u32,
    /// Redirects since the last failure. Two nodes that redirect to each other must not cause a busy loop.
    follows: u32,
    /// A write was sent and its outcome is unknown.
    maybe_done: bool,
    /// The number of rejections that `doubts` considered specific to one node.
    doubted: usize,
    /// The error of a node that failed to serve this read.
    node_failure: Option<ErrorBody>,
    /// The nodes at which an attempt has failed.
    failed: BTreeSet<Authority>,
    /// How often something else has responded in place of each node.
    foreign: BTreeMap<Authority, usize>,
    /// Consecutive attempts that could not connect.
    unconnected: usize,
    /// The node that accepted a connection and then did not respond in time.
    slow_node: Option<Authority>,
    /// A node reported that there is no leader.
    leaderless: bool,
    /// The reason for that, if a node gave one.
    problem: Option<String>,
    last: Option<retry::RetryReason>,
    /// The target of the last redirect.
    pub led_to: Option<Authority>,
    /// The client can't reach that leader, perhaps because it can only reach a load balancer, so a node must forward
    /// the request.
    pub forwards: bool,
}

/// The number of redirects that the client follows immediately. After that, it backs off before each one.
const REDIRECTS_MAX: u32 = 3;
const BACKOFF_FIRST: Duration = Duration::from_millis(15);
const BACKOFF_MAX: Duration = Duration::from_millis(400);

impl<'a> RetryState<'a> {
    pub fn new(shared: &'a ClientInner, call: &'a Call, key: Option<Arc<str>>) -> Self {
        Self {
            shared,
            call,
            key,
            started: Instant::now(),
            failures: 0,
            follows: 0,
            maybe_done: false,
            doubted: 0,
            node_failure: None,
            failed: BTreeSet::new(),
            foreign: BTreeMap::new(),
            unconnected: 0,
            slow_node: None,
            leaderless: false,
            problem: None,
            last: None,
            led_to: None,
            forwards: false,
        }
    }

    /// Returns the headers for the next attempt.
    pub fn headers(&self) -> AttemptHeaders<'_> {
        AttemptHeaders {
            key: self.key.as_deref(),
            user: self.shared.options.user.as_deref(),
            token: self.shared.security.token(),
            timeout: self.attempt_timeout(),
            forwards: self.forwards,
        }
    }

    fn attempt_timeout(&self) -> Duration {
        let grown = self.shared.options.attempt.saturating_mul(1 << self.failures.min(6));
        let left = self.call.deadline().saturating_duration_since(Instant::now());
        (grown + self.call.wait()).min(left)
    }

    /// Returns when the client abandons an attempt. This is shortly after the timeout sent to the server, so that the
    /// server's own response arrives first.
    pub fn attempt_deadline(&self) -> Instant {
        const GRACE: Duration = Duration::from_millis(100);
        Instant::now() + self.attempt_timeout() + GRACE
    }

    /// Abandons the attempt in favor of another leader. The first node may still have received the write.
    pub fn abandon_attempt(&mut self, leader: Authority) -> RetryDecision {
        self.maybe_done |= self.call.is_write();
        RetryDecision::Redirect(leader)
    }

    /// Returns whether to retry a rejected request on another node. Token expiry depends on the node's clock, which may
    /// be wrong. An unknown path may be newer than the node's version. An internal error during a read may be caused by
    /// that node's disk.
    pub fn should_try_another_node(&mut self, refused: &ErrorBody) -> bool {
        let has_ended = refused.details.get("reason").is_some_and(|reason| reason == "expired");
        let has_failed = self.call.is_read() && refused.code == ErrorCode::Internal;
        if has_failed {
            self.node_failure = Some(refused.clone());
        }
        let is_doubtful = has_ended || has_failed;
        self.doubted += usize::from(is_doubtful);
        is_doubtful && self.doubted < self.shared.nodes.count()
    }

    /// Converts a rejection to an error. A rejection implies that nothing was applied, but if an earlier attempt may
    /// have succeeded, only a rejection from the log proves that.
    pub fn rejection_error(&self, refused: ErrorBody) -> ClientError {
        match &self.key {
            Some(key) if self.maybe_done && !retry::is_from_log(self.call, &refused) => {
                ClientError::OutcomeUnknown { key: key.to_string(), cause: refused.message }
            }
            _ => ClientError::Refused(refused),
        }
    }

    /// Ends a call whose response is too large to read. A write has probably been applied.
    pub fn oversized_error(&mut self, node: &Authority) -> ClientError {
        self.maybe_done |= self.call.is_write();
        self.protocol_error(node, oversized_message())
    }

    fn protocol_error(&self, node: &Authority, message: String) -> ClientError {
        match &self.key {
            Some(key) if self.maybe_done => ClientError::OutcomeUnknown { key: key.to_string(), cause: message },
            _ => ClientError::Protocol { server: node.to_string(), message },
        }
    }

    pub async fn record_redirect(&mut self) -> Result<(), ClientError> {
        self.follows += 1;
        if self.follows > REDIRECTS_MAX { self.back_off().await } else { self.check_deadline(Instant::now()) }
    }

    /// Moves the client to the next node and backs off, or ends the call.
    pub async fn record_failure(
        &mut self,
        node: &Authority,
        connection: &CaptureConnection,
        reason: retry::RetryReason,
    ) -> Result<(), ClientError> {
        self.avoid_node(node, connection, &reason);

        self.maybe_done |= self.call.is_write() && reason.may_have_happened();
        self.failed.insert(node.clone());
        if matches!(reason, retry::RetryReason::Foreign(_)) {
            *self.foreign.entry(node.clone()).or_default() += 1;
            if self.is_every_address_foreign() {
                return Err(self.protocol_error(node, reason.to_string()));
            }
        }
        if let retry::RetryReason::NoLeader(problem) = &reason {
            self.leaderless = true;
            self.problem = problem.clone().or(self.problem.take());
        }

        self.unconnected = if matches!(reason, retry::RetryReason::NotSent(_)) { self.unconnected + 1 } else { 0 };
        // The failed node has stopped and no other node runs, so its error is the best explanation.
        if self.unconnected >= self.shared.nodes.count()
            && let Some(error) = self.node_failure.take()
        {
            return Err(ClientError::Refused(error));
        }

        self.failures += 1;
        self.follows = 0;
        // A response from one node explains the failure better than a refused connection to the next node.
        let is_explained = matches!(self.last, Some(retry::RetryReason::Busy(_) | retry::RetryReason::TimedOut));
        if !(is_explained && self.unconnected > 0) {
            self.last = Some(reason);
        }

        if !self.call.is_retried || self.should_fail_fast() {
            return Err(self.give_up());
        }
        self.back_off().await
    }

    /// Keeps later attempts, including those of other calls, from failing in the same way.
    fn avoid_node(&mut self, node: &Authority, connection: &CaptureConnection, reason: &retry::RetryReason) {
        self.shared.nodes.avoid(node, reason.has_response());
        self.shared.nodes.explain_outage(format!("{node}: {reason}"));
        self.track_slow_node(node, connection, reason);

        if matches!(reason, retry::RetryReason::NotSent(_)) {
            // The node might have a certificate from a CA that was just added to the file.
            self.shared.files.reload_now(&self.shared.security);
        }
        // New connections would only add to a busy node's load.
        if !matches!(reason, retry::RetryReason::Busy(_)) {
            self.shared.transport.avoid_address(node, connection);
        }
    }

    fn track_slow_node(&mut self, node: &Authority, connection: &CaptureConnection, reason: &retry::RetryReason) {
        // The pool reports a connection only after its handshake, which a frozen node does not complete. At a node that
        // has failed in another way, the deadline has probably cut the attempt short instead.
        let has_failed_otherwise = self.failed.contains(node) && self.slow_node.as_ref() != Some(node);
        let is_in_handshake = self.shared.security.uses_tls() && !has_failed_otherwise;
        let is_accepted = connection.connection_metadata().is_some() || is_in_handshake;
        if matches!(reason, retry::RetryReason::Silent) && is_accepted {
            self.slow_node = Some(node.clone());
        } else if reason.has_response() || self.slow_node.as_ref() == Some(node) {
            self.slow_node = None;
        }
    }

    /// The attempts at a node rotate through the addresses of its name, so counting them is enough.
    /// A member that the client has only learned about gets one attempt, because a proxy often hides the members.
    fn is_every_address_foreign(&self) -> bool {
        let nodes = &self.shared.nodes;
        nodes.configured().iter().all(|node| self.foreign.get(node).is_some_and(|count| *count >= address_count(node)))
            && nodes.known().iter().all(|node| self.failed.contains(node))
    }

    /// Every address has refused every connection. A person at a terminal should learn that soon, not at the deadline.
    fn should_fail_fast(&self) -> bool {
        !self.maybe_done
            && self.unconnected == self.failures as usize
            && !self.shared.nodes.ever_reached()
            && self.started.elapsed() >= self.shared.options.patience
            && self.failures as usize >= self.shared.nodes.known().iter().map(address_count).sum::<usize>()
    }

    async fn back_off(&mut self) -> Result<(), ClientError> {
        let ceiling = BACKOFF_FIRST.saturating_mul(1 << self.failures.saturating_sub(1).min(10)).min(BACKOFF_MAX);
        let until = Instant::now() + ceiling.mul_f64(rand::random_range(0.5..1.0));
        self.check_deadline(until)?;
        tokio::time::sleep_until(until).await;
        Ok(())
    }

    fn check_deadline(&self, at: Instant) -> Result<(), ClientError> {
        if at < self.call.deadline() { Ok(()) } else { Err(self.give_up()) }
    }

    fn give_up(&self) -> ClientError {
        // A rejection tells the caller that nothing happened, which is only certain if no attempt may have succeeded.
        if let Some(retry::RetryReason::Busy(error)) = &self.last
            && !self.maybe_done
        {
            return ClientError::Refused(error.clone());
        }
        if let Some(node) = self.slow_node.as_ref().filter(|_| !self.leaderless) {
            return self.slow_node_error(node);
        }

        let is_awaiting_response = self.call.is_persistent()
            && matches!(self.last, Some(retry::RetryReason::Lost(_) | retry::RetryReason::Silent));
        let servers = self.shared.nodes.configured_list();
        let default_cause = if self.follows > 0 { "redirected without end" } else { "no time was left for it" };
        let cause = self.last.as_ref().map_or_else(|| default_cause.into(), ToString::to_string);

        match &self.key {
            Some(key) if self.maybe_done => ClientError::OutcomeUnknown { key: key.to_string(), cause },
            _ if !self.shared.nodes.ever_reached() && !is_awaiting_response => {
                ClientError::Unreachable { servers, cause }
            }
            // The missing leader matters more to the user than other nodes that are down, and may be caused by them.
            _ if self.leaderless => ClientError::NoLeader { servers, problem: self.problem.clone() },
            _ if matches!(self.last, Some(retry::RetryReason::NotSent(_))) => {
                ClientError::Unreachable { servers, cause }
            }
            _ => ClientError::Timeout { servers, cause },
        }
    }

    fn slow_node_error(&self, node: &Authority) -> ClientError {
        match &self.key {
            Some(key) if self.maybe_done => ClientError::OutcomeUnknown {
                key: key.to_string(),
                cause: format!("the node {node} is slow to respond"),
            },
            _ => ClientError::Timeout { servers: node.to_string(), cause: "the node is slow to respond".to_owned() },
        }
    }
}
