//! Serves the most frequent calls, from the socket to their handlers, with as little work as possible.
//!
//! ```text
//!   bytes ─► parse ─► call ─► handler ─► bytes       as long as each request is plain: see `parse`
//!              └── hyper, for the rest of the connection, with the bytes that it has not seen
//! ```
//!
//! A connection whose first bytes match one of these calls starts here ([`connection`]). The fast path accepts only
//! requests that hyper, the middleware and the router would pass on unchanged. All other requests are left to those
//! layers, so that requests are rejected in only one place. Parsing one of these requests with hyper takes as many
//! instructions as all of the leader's work to apply the submitted job.
//!
//! Pipelined requests (RFC 9112, 9.3.2) start in order, each once the previous request is queued for the log. They
//! therefore have the same effects as sequential requests, but can share a log entry. A read waits for earlier writes,
//! and later writes wait for the read.

mod connection;
mod parse;
mod pipelining;
mod response;
mod rewind;

use raftq_types::{access::permissions::AccessAction, ids::JobId};

use super::{
    auth::Permission,
    error::ApiError,
    handlers::{
        jobs::{read, submit},
        workers::{claim, leases},
    },
    request::{ApiRequest, response::JsonResponse},
};

pub use connection::{CloseSignal, ConnectionTimeouts, FastConnection, FastPathExit};
pub use parse::may_be_fast;
pub use rewind::RewindStream;

/// The most frequent calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FastRoute {
    Submit,
    Claim,
    Leases,
    Show(JobId),
}

/// The paths of the POST routes. The router uses the same list.
pub const FAST_ROUTES: [(&str, FastRoute); 3] =
    [("/v1/jobs", FastRoute::Submit), ("/v1/claim", FastRoute::Claim), ("/v1/leases", FastRoute::Leases)];

/// The route that returns one job, as the router's pattern and the path prefix.
pub const SHOW_ROUTE: (&str, &str) = ("/v1/jobs/{id}", "/v1/jobs/");

impl FastRoute {
    pub fn is_read(self) -> bool {
        matches!(self, Self::Show(_))
    }

    pub fn permission(self) -> Permission {
        match self {
            Self::Submit => Permission::Action(AccessAction::Submit),
            Self::Claim | Self::Leases => Permission::Action(AccessAction::Work),
            Self::Show(_) => Permission::Action(AccessAction::ReadJobs),
        }
    }

    pub async fn handle(self, call: ApiRequest) -> Result<JsonResponse, ApiError> {
        match self {
            Self::Submit => submit::submit(call).await,
            Self::Claim => claim::claim(call).await,
            Self::Leases => leases::leases(call).await,
            Self::Show(id) => read::show_all_fields(id, call).await,
        }
    }
}
