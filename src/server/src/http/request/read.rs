//! How handlers read the state (docs/internals/design-decisions.md, One budget per read).

use std::{any::Any, sync::Arc, time::Duration};

use raftq_core::{State, query::read_budget::LimitExceeded};
use raftq_raft::{Consistency, PinRevoked, ReadAbandoned, StateView};
use raftq_types::error_code::ErrorCode;
use tokio::time::Instant;

use super::{ApiRequest, run_blocking};
use crate::http::{auth::audit, error::ApiError, state::request_summary};
use crate::views::jobs::select::Requester;

/// How long a read continues after its client has stopped sending. Such a client may still be listening, as `nc -N` is.
const HALF_CLOSE_GRACE: Duration = Duration::from_secs(1);

impl ApiRequest {
    pub fn requester(&self) -> Result<Requester, ApiError> {
        Ok(Requester { user: self.context.principal.clone(), job: super::headers::parent_job(&self.headers)? })
    }

    /// Returns a view of the state at the consistency level that the client requested.
    pub async fn view(&self) -> Result<StateView, ApiError> {
        self.view_at(self.context.consistency, 0, self.context.deadline).await
    }

    /// Returns a view that is at least as recent as `index`. Each read through it is authorized and has a budget.
    pub async fn view_at(
        &self,
        consistency: Consistency,
        index: u64,
        deadline: Instant,
    ) -> Result<StateView, ApiError> {
        self.guard(self.command_view(consistency, index, deadline).await?)
    }

    /// Returns a local view for the node's status, health and metrics, which it reports at any feature level.
    pub async fn status_view(&self, deadline: Instant) -> Result<StateView, ApiError> {
        self.guard(self.http.unguarded_view(Consistency::Local, 0, deadline).await?.counted())
    }

    fn guard(&self, view: StateView) -> Result<StateView, ApiError> {
        self.authorize_read()?;

        // The permissions can change again before any read through the view.
        let http = Arc::clone(&self.http);
        let principal = self.principal.clone();
        let context = self.context.clone();
        let permission = self.permission;
        Ok(view.guarded(move |state: &State| {
            let sender = (&principal, &context.credentials);
            http.authenticator.authorize_read(state, sender, request_summary(&context, permission))
        }))
    }

    /// Returns a view for preparing the request's own command or describing its result. The state machine authorizes
    /// that command. The view is never aborted, because an error would tell the client that nothing has changed.
    pub async fn command_view(
        &self,
        consistency: Consistency,
        index: u64,
        deadline: Instant,
    ) -> Result<StateView, ApiError> {
        let node = &self.http.node;
        if !node.is_serving() {
            // Boxed, because few requests wait here.
            Box::pin(node.wait_until_serving(deadline)).await.map_err(|error| self.http.read_error(error))?;
        }
        Ok(self.http.unguarded_view(consistency, index, deadline).await?.counted())
    }

    /// Runs a long read on a blocking thread, and stops it if the client leaves.
    pub async fn run_reader<T: Send + 'static>(
        &self,
        mut view: StateView,
        read: impl FnOnce(&StateView) -> Result<T, ApiError> + Send + 'static,
    ) -> Result<T, ApiError> {
        // HTTP/2 reports a disconnect by dropping this future.
        let _interest = view.abort_on_drop();
        let client_left = async {
            self.caller.read_closed().await;
            tokio::time::sleep(HALF_CLOSE_GRACE).await;
        };

        tokio::select! {
            biased;
            result = run_blocking(move || read(&view)) => result,
            () = client_left => Err(abandoned_error()),
        }
    }

    /// Checks that the applied state still permits the request. Only a read without a guarded view needs this.
    pub fn authorize_read(&self) -> Result<(), ApiError> {
        let sender = (&self.principal, &self.context.credentials);
        let summary = request_summary(&self.context, self.permission);
        let authorized = self
            .http
            .node
            .with_state(|reading| self.http.authenticator.authorize_read(reading.state(), sender, summary));
        authorized.inspect_err(|error| audit::log_denial(&self.http, &self.context, self.caller.address(), error))
    }
}

/// Returns the response to a read that unwound with this payload, or the payload of a real panic.
pub fn abort_error(payload: Box<dyn Any + Send>) -> Result<ApiError, Box<dyn Any + Send>> {
    if payload.is::<LimitExceeded>() {
        return Ok(ApiError::new(
            ErrorCode::TooLarge,
            "this read would delay writes for too long; select fewer jobs or fields",
        ));
    }
    if payload.is::<PinRevoked>() {
        return Ok(ApiError::new(ErrorCode::NoSpace, format!("cannot complete the read: {PinRevoked}; retry it")));
    }
    if payload.is::<ReadAbandoned>() {
        return Ok(abandoned_error());
    }
    payload.downcast::<ApiError>().map(|error| *error)
}

fn abandoned_error() -> ApiError {
    ApiError::new(
        ErrorCode::Busy,
        "the client closed its side of the connection during a long read; keep it open and retry",
    )
}
