//! The most frequent calls, which the middleware passes to their handlers without the router.

use raftq_types::access::permissions::AccessAction;

use super::{
    auth::Permission,
    error::ApiError,
    handlers::{
        jobs::submit,
        workers::{claim, leases},
    },
    request::{ApiRequest, response::JsonResponse},
};

/// The most frequent calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FastRoute {
    Submit,
    Claim,
    Leases,
}

/// The paths of the POST routes. The router uses the same list.
pub const FAST_ROUTES: [(&str, FastRoute); 3] =
    [("/v1/jobs", FastRoute::Submit), ("/v1/claim", FastRoute::Claim), ("/v1/leases", FastRoute::Leases)];

impl FastRoute {
    pub fn permission(self) -> Permission {
        match self {
            Self::Submit => Permission::Action(AccessAction::Submit),
            Self::Claim | Self::Leases => Permission::Action(AccessAction::Work),
        }
    }

    pub async fn handle(self, call: ApiRequest) -> Result<JsonResponse, ApiError> {
        match self {
            Self::Submit => submit::submit(call).await,
            Self::Claim => claim::claim(call).await,
            Self::Leases => leases::leases(call).await,
        }
    }
}
