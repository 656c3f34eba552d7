//! An API request as handlers see it. A handler uses the request either to propose a command or to read the state.

pub mod blocking;
pub mod body;
mod groups;
pub mod headers;
pub mod memory;
pub mod params;
mod raw_body;
pub mod read;
pub mod response;
pub mod signature;

use std::{cell::Cell, sync::Arc, time::Duration};

use axum::{
    body::Bytes,
    extract::{FromRequest, Request},
    http::{HeaderMap, Version, header},
};
use futures::{FutureExt, TryFutureExt, future::Either};
use raftq_api::{
    ErrorBody, Times,
    endpoints::{Endpoint, Route, SubmitJobs},
};
use raftq_calendar::{Direction, ReferenceTime};
use raftq_common::encoding;
use raftq_raft::{CommittedResponse, Companion, LeaderInfo, MemoryPermit, ProposalExtras, ProposeError};
use raftq_types::{
    access::permissions::AccessAction,
    applied::CommandResponse,
    command::{Command, CommandRequest as Proposal, IdempotencyKey},
    error_code::ErrorCode,
    ids::{JobId, WallMs},
    refusal::Refusal,
};
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::time::Instant;

use self::{
    blocking::run_reserved,
    memory::BodyMemory,
    raw_body::{BodyFormat, check_media_type, discard, read_body, read_small_body},
};
use super::{
    HttpState,
    auth::{
        Permission, Principal,
        audit::{self, Actor},
        run_as,
    },
    conn::disconnect::DisconnectWatcher,
    error::ApiError,
    request::headers::{FollowerPolicy, PARENT_JOB, RequestOptions, TIME_ZONE, forwarded_headers},
};
use crate::views::{read_scope::ReadScope, redaction::Redaction};

pub use blocking::run_blocking;
pub use raw_body::{OCTET_STREAM, check_encoding};

/// Larger bodies are decoded on a blocking thread, because decoding takes milliseconds and would delay other requests.
const INLINE_DECODE_BYTES_MAX: usize = 128 << 10;

/// How often a request checks whether a new cluster has its initial settings.
pub const SETTINGS_POLL: Duration = Duration::from_millis(10);

pub struct ApiRequest {
    pub http: Arc<HttpState>,
    pub context: RequestOptions,
    /// All headers. Only some handlers read them.
    pub headers: HeaderMap,
    pub body: Bytes,
    pub caller: DisconnectWatcher,
    pub principal: Principal,
    /// What the route requires.
    permission: Permission,
    /// Covers a large body and what is made from it.
    memory: Option<Arc<MemoryPermit>>,
}

/// What a request without a body means.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EmptyBody {
    Invalid,
    EmptyObject,
}

/// A request whose body is raw bytes instead of JSON.
pub struct UploadRequest(pub ApiRequest);

impl FromRequest<Arc<HttpState>> for UploadRequest {
    type Rejection = ApiError;

    async fn from_request(mut request: Request, http: &Arc<HttpState>) -> Result<Self, ApiError> {
        request.extensions_mut().insert(BodyFormat::Bytes);
        ApiRequest::from_request(request, http).await.map(Self)
    }
}

impl FromRequest<Arc<HttpState>> for ApiRequest {
    type Rejection = ApiError;

    fn from_request(
        mut request: Request,
        http: &Arc<HttpState>,
    ) -> impl Future<Output = Result<Self, ApiError>> + Send {
        let caller = request.extensions_mut().remove().unwrap_or_default();
        let route = request.extensions_mut().remove::<Route>();
        Self::read(request, Arc::clone(http), caller, route.as_ref())
    }
}

impl ApiRequest {
    /// Reads and admits a request. The request is split before the future is created, because a future that captured
    /// the entire request would store the parts twice.
    pub fn read(
        request: Request,
        http: Arc<HttpState>,
        caller: DisconnectWatcher,
        route: Option<&Route>,
    ) -> impl Future<Output = Result<Self, ApiError>> + Send + use<> {
        let (mut parts, body) = request.into_parts();
        let context = RequestOptions::read(&parts.method, &parts.uri, &parts.headers);
        let mut headers = parts.headers;
        let actor: Option<Arc<Actor>> = parts.extensions.remove();
        let format = parts.extensions.remove().unwrap_or(BodyFormat::Json);

        // The router attaches the route to every request. If it is missing, only administrators are admitted.
        let permission = route.map_or(Permission::Action(AccessAction::AdministerAll), |route| route.permission);
        let is_submission = route == Some(&SubmitJobs::ROUTE);
        let class = memory::class_of(route);
        let can_wait = parts.version < Version::HTTP_2;

        async move {
            let mut context = context?;
            context.take_cookie(&headers, http.cluster_id());
            // Authenticate before reading the body, so that unauthenticated clients cannot make this node buffer it.
            let principal = http.admit(&mut context, &caller, permission).await?;
            if let Some(actor) = actor {
                actor.set(&principal, &context, &caller);
            }
            if let Some(job) = principal.verified_job() {
                headers.entry(PARENT_JOB).or_insert(job.identity.lease.job.0.into());
            }

            if is_submission && http.node.is_overloaded_for(&context.principal) {
                let error = http.overload_error();
                // A client that expects `100 Continue` has not sent its body.
                let is_sending = !headers.contains_key(header::EXPECT);
                return Err(if is_sending { Box::pin(discard(&context, body, error)).await } else { error });
            }

            let (body, memory) = if permission == Permission::Public {
                (read_small_body(&context, body).await?, None)
            } else {
                let memory = BodyMemory { budget: http.node.request_budget(), class, can_wait };
                read_body(&context, &headers, body, memory).await?
            };
            check_media_type(context.method(), &headers, &body, format)?;

            let call =
                Self { http, context, headers, body, caller, principal, permission, memory: memory.map(Arc::new) };
            call.http.wait_for_min_index(&call.context).await?;
            Ok(call)
        }
    }

    /// Admits the request again, because its body asks for more than its route requires.
    pub async fn require_action(&mut self, action: AccessAction) -> Result<(), ApiError> {
        self.permission = Permission::Action(action);
        if self.principal.verified_token().is_some() {
            self.principal = self.http.admit(&mut self.context, &self.caller, self.permission).await?;
        }
        Ok(())
    }

    /// Decodes the body and rejects unknown fields.
    pub fn decode<T: DeserializeOwned + Send + 'static>(&self) -> impl Future<Output = Result<T, ApiError>> {
        self.decode_json(EmptyBody::Invalid)
    }

    /// Limits the body's values and runs `decode` on it, on a blocking thread if the body is large.
    pub async fn decode_with<T: Send + 'static>(
        &self,
        decode: impl FnOnce(&[u8]) -> Result<T, ApiError> + Send + 'static,
    ) -> Result<T, ApiError> {
        let decode = move |body: &[u8]| {
            raftq_api::json::size::check(body)?;
            decode(body)
        };
        if self.body.len() <= INLINE_DECODE_BYTES_MAX {
            return decode(&encoding::decode_with_bom(&self.body));
        }

        let body = self.body.clone();
        let memory = self.memory.clone();
        run_reserved(move || {
            let _memory = memory;
            decode(&encoding::decode_with_bom(&body))
        })
        .await
    }

    /// Decodes the body. An empty body means `{}`.
    pub fn decode_or_empty<T: DeserializeOwned + Send + 'static>(&self) -> impl Future<Output = Result<T, ApiError>> {
        self.decode_json(EmptyBody::EmptyObject)
    }

    fn decode_json<T: DeserializeOwned + Send + 'static>(
        &self,
        empty_body: EmptyBody,
    ) -> impl Future<Output = Result<T, ApiError>> {
        let is_omitted = empty_body == EmptyBody::EmptyObject && self.body.is_empty();
        self.decode_with(move |body| Ok(raftq_api::decode(if is_omitted { b"{}" } else { body })?))
    }

    /// Rejects a command that a member running an older version could not decode.
    pub fn check_level(&self, command: &Command) -> Result<(), ApiError> {
        let node = &self.http.node;
        command.check_level(node.feature_level()).map_err(|refusal| {
            // The explanation is plain text, so the typed cause comes from the original rejection.
            let message = node.explain_level_refusal(refusal.clone()).to_string();
            ApiError::Http(ErrorBody { message, ..refusal.into() })
        })
    }

    /// Waits until a new cluster has its initial settings. Call this before changing one of them, because an earlier
    /// change would either be overwritten or be mistaken for the initial settings.
    pub async fn wait_for_initial_settings(&self) -> Result<(), ApiError> {
        while !self.http.has_settings() {
            self.leader_only().await?;
            if self.http.node.cluster().is_none() || Instant::now() + SETTINGS_POLL >= self.context.deadline {
                return Err(self.http.no_leader_error());
            }
            tokio::time::sleep(SETTINGS_POLL).await;
        }
        Ok(())
    }

    /// Appends a command to the log and waits until the command is applied. A rejection of the entire command is
    /// returned as a failure.
    pub fn propose(&self, command: Command) -> impl Future<Output = Result<CommittedResponse, ApiError>> {
        self.propose_with_key(self.context.idempotency_key(&self.body), command)
    }

    /// Proposes a command with the given idempotency key instead of the request's key.
    pub fn propose_with_key(
        &self,
        key: Option<IdempotencyKey>,
        command: Command,
    ) -> impl Future<Output = Result<CommittedResponse, ApiError>> {
        self.propose_until(key, command, self.context.deadline).map(fail_if_rejected)
    }

    /// Like [`Self::propose`], but appends the companions to the command's entry.
    pub fn propose_with_companions(
        &self,
        command: Command,
        companions: Vec<Companion>,
    ) -> impl Future<Output = Result<CommittedResponse, ApiError>> {
        let proposal = self.proposal(self.context.idempotency_key(&self.body), command);
        self.send_proposal(proposal, companions, self.context.deadline).map(fail_if_rejected)
    }

    /// Like [`Self::propose_with_key`], but with an explicit deadline. A rejection is returned in the committed result,
    /// not as a failure.
    pub fn propose_until(
        &self,
        key: Option<IdempotencyKey>,
        command: Command,
        deadline: Instant,
    ) -> impl Future<Output = Result<CommittedResponse, ApiError>> {
        self.send_proposal(self.proposal(key, command), Vec::new(), deadline)
    }

    /// Attaches this request's sender to a command.
    pub fn proposal(&self, key: Option<IdempotencyKey>, mut command: Command) -> Proposal {
        run_as::apply_forced_users(&mut command, &self.http.node);
        let command = self.principal.attach_to(command, self.http.node.feature_level().rules());
        Proposal { principal: Arc::clone(&self.context.principal), key, command }
    }

    pub fn send_proposal(
        &self,
        proposal: Proposal,
        companions: Vec<Companion>,
        deadline: Instant,
    ) -> impl Future<Output = Result<CommittedResponse, ApiError>> {
        // Forwarding is rare, so its future is boxed instead of enlarging that of every request.
        let outcome = if self.should_use_peer_port() {
            Either::Left(self.http.node.propose_or_forward(proposal, deadline).boxed())
        } else {
            let extras = ProposalExtras { companions, memory: self.memory.clone() };
            Either::Right(self.http.node.propose_with(proposal, extras, deadline))
        };
        outcome
            .or_else(|error| self.proposal_error(error).map(Err))
            .inspect_ok(|committed| self.audit_denial(&committed.answer))
    }

    /// Returns whether to reach the leader through the peer port, because the client port is not usable.
    fn should_use_peer_port(&self) -> bool {
        match self.principal {
            // The admin socket is local, so the client cannot be redirected to another machine.
            Principal::AdminSocket => true,
            // The leader's client address may be on a network that neither the client nor this node can reach.
            Principal::Anonymous | Principal::Token(_) => {
                self.context.if_not_leader == FollowerPolicy::Forward && self.http.forwarder.is_unreachable()
            }
        }
    }

    /// Audits denials from the state machine, which can reject an admitted request, for example for a queue outside the
    /// token's scope.
    fn audit_denial(&self, response: &CommandResponse) {
        let refusal = match response {
            CommandResponse::Refused(refusal) => Some(refusal),
            _ if self.principal.verified_token().is_none() => None,
            CommandResponse::Submitted(results) => first_denial(results),
            CommandResponse::Jobs(results) => first_denial(results),
            CommandResponse::Leases { results, .. } => first_denial(results),
            // A bulk call has a separate audit line that counts the rejections.
            _ => None,
        };

        if let Some(refusal @ Refusal::Denied(_)) = refusal {
            audit::log_denial(&self.http, &self.context, self.caller.address(), &refusal.clone().into());
        }
    }

    pub async fn proposal_error(&self, error: ProposeError) -> ApiError {
        match error {
            ProposeError::NotLeader { leader: Some(leader) } => Box::pin(self.send_to_leader(leader.into())).await,
            ProposeError::NotLeader { leader: None } => self.http.no_leader_error(),
            ProposeError::OutcomeUnknown => ApiError::outcome_unknown(),
            ProposeError::Busy => self.http.overload_error(),
            ProposeError::Deadline => self.http.backlog_error(),
            ProposeError::NoSpace => self.no_space_error(),
            ProposeError::TooLarge => {
                ApiError::new(ErrorCode::TooLarge, format!("{error}; split it into smaller requests"))
            }
        }
    }

    /// Builds an error that lists the nodes that are low on disk space, with the free and required space of each.
    fn no_space_error(&self) -> ApiError {
        let mut message = "a majority of the nodes has too little disk space: delete old jobs or add space".to_owned();
        let mut nodes = Vec::new();
        for member in self.http.node.status().members.iter().filter(|member| member.voter) {
            let Some(disk) = member.disk.filter(|disk| disk.free < disk.low) else { continue };
            let free_mb = disk.free >> 20;
            let low_mb = disk.low >> 20;
            message += &format!("; node {} has {free_mb} MB free and needs {low_mb} MB", member.id);
            nodes.push(json!({ "id": member.id, "disk_free_mb": free_mb, "disk_low_mb": low_mb }));
        }

        ApiError::Http(ErrorBody::new(ErrorCode::NoSpace.as_str(), message).with("nodes", nodes))
    }

    /// Redirects or forwards the request if another node is the leader. Handlers that read before they propose call
    /// this first, because only the leader can propose and the read would be wasted elsewhere.
    pub async fn leader_only(&self) -> Result<(), ApiError> {
        let can_relay = || self.is_relayed_as_administrator() && !self.http.forwarder.is_unreachable();
        match self.http.other_leader().filter(|_| !self.should_use_peer_port() || can_relay()) {
            Some(leader) => Err(self.send_to_leader(leader).await),
            None => Ok(()),
        }
    }

    /// Redirects the client to the leader, or forwards the request if the client requested forwarding.
    pub async fn send_to_leader(&self, leader: LeaderInfo) -> ApiError {
        let is_relayed = self.is_relayed_as_administrator();
        match self.context.if_not_leader {
            FollowerPolicy::Reject => ApiError::no_leader(),
            FollowerPolicy::Redirect if !is_relayed => {
                ApiError::Redirect { leader, scheme: self.caller.scheme(), path: self.context.path.to_string() }
            }
            FollowerPolicy::Redirect | FollowerPolicy::Forward => {
                match self.http.forwarder.forward(self, &leader).await {
                    Ok(response) => ApiError::Forwarded(Box::new(response)),
                    Err(error) => error,
                }
            }
        }
    }

    /// Returns whether the request is from an admin socket, and keeps its permissions when it is forwarded.
    pub fn is_relayed_as_administrator(&self) -> bool {
        matches!(self.principal, Principal::AdminSocket)
    }

    /// Copies the body and the headers before a long wait. Both are slices of the connection's read buffer and would
    /// keep the entire buffer allocated.
    pub fn release_read_buffer(&mut self) {
        self.body = Bytes::copy_from_slice(&self.body);
        self.headers = forwarded_headers(&self.headers);
    }

    /// Awaits `future`. Returns `None` if the deadline expires, the client stops sending, or the token loses access.
    pub async fn wait<T>(&self, until: Instant, future: impl Future<Output = T>) -> Option<T> {
        // `timeout_at` prefers a ready future to an expired deadline, so a polling loop would never terminate on a busy
        // cluster.
        if Instant::now() >= until {
            return None;
        }

        // The future comes last, so that a client that has left or lost access is given no work.
        tokio::select! {
            biased;
            () = self.caller.read_closed() => None,
            () = self.http.authenticator.until_invalidated(&self.principal) => None,
            output = tokio::time::timeout_at(until, future) => output.ok(),
        }
    }

    /// Returns the scope of the request's token, or `None` if the scope is unrestricted.
    pub fn read_scope(&self) -> Option<ReadScope> {
        self.principal.read_scope()
    }

    /// Returns this node's wall time.
    pub fn now(&self) -> WallMs {
        WallMs(self.http.node.clock().wall_ms())
    }

    /// Returns the error for a job that does not exist or is hidden from the request's token.
    pub fn job_not_found(&self, id: JobId) -> ApiError {
        self.read_scope()
            .map_or(ApiError::Rejected(Refusal::NotFound { id }), |scope| ApiError::Http(scope.not_found_error(id)))
    }

    /// Returns the redaction to apply to other users' jobs.
    pub fn redaction(&self) -> Redaction {
        self.principal.redaction(&self.context.principal)
    }

    /// Calls `parse` with a parser for human-written times in the client's time zone. An unknown zone is an error only
    /// for a time that depends on it, because the CLI and browsers send their zone with every request.
    pub fn with_times<T>(&self, parse: impl FnOnce(Times<'_>) -> Result<T, ApiError>) -> Result<T, ApiError> {
        let now = WallMs(self.http.node.clock().wall_ms());
        let zone = self.headers.get(TIME_ZONE).and_then(|zone| zone.to_str().ok());
        let (reference, unknown_zone) = match ReferenceTime::new(now, zone) {
            Ok(reference) => (reference, None),
            Err(_) => (ReferenceTime::new(now, None)?, zone),
        };

        let has_local_time = Cell::new(false);
        let parsed = parse(&|text: &str, is_future: bool| {
            let span = reference.parse_span(text, if is_future { Direction::Future } else { Direction::Past })?;
            has_local_time.set(has_local_time.get() || !reference.is_universal(text));
            Some(span)
        })?;

        let Some(zone) = unknown_zone.filter(|_| has_local_time.get()) else { return Ok(parsed) };
        let message = format!(
            "cannot read a local time in the unknown time zone '{zone}'; name the zone, as with TZ=Europe/Berlin, or \
             write a time such as 2h or 2026-12-24T06:10Z"
        );
        Err(ApiError::invalid(TIME_ZONE, &message))
    }
}

fn fail_if_rejected(committed: Result<CommittedResponse, ApiError>) -> Result<CommittedResponse, ApiError> {
    match committed? {
        CommittedResponse { answer: CommandResponse::Refused(refusal), .. } => Err(refusal.into()),
        committed => Ok(committed),
    }
}

fn first_denial<T>(results: &[Result<T, Refusal>]) -> Option<&Refusal> {
    results.iter().find_map(|result| result.as_ref().err().filter(|refusal| matches!(refusal, Refusal::Denied(_))))
}
