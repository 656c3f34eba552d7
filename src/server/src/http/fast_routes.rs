//! The most frequent calls, which the middleware passes to their handlers without the router.

use raftq_api::endpoints::{self, Endpoint, Route};

use super::{
    handlers::{
        jobs::submit,
        workers::{claim, leases},
    },
    request::{
        ApiRequest,
        response::{JsonResponse, JsonResult},
    },
};

/// The most frequent calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FastRoute {
    Submit,
    Claim,
    Leases,
}

impl FastRoute {
    pub const ALL: [Self; 3] = [Self::Submit, Self::Claim, Self::Leases];

    pub fn route(self) -> Route {
        match self {
            Self::Submit => endpoints::SubmitJobs::ROUTE,
            Self::Claim => endpoints::Claim::ROUTE,
            Self::Leases => endpoints::UpdateLeases::ROUTE,
        }
    }

    pub async fn handle(self, call: ApiRequest) -> JsonResult<()> {
        match self {
            Self::Submit => submit::submit(call).await.map(untyped::<endpoints::SubmitJobs>),
            Self::Claim => claim::claim(call).await.map(untyped::<endpoints::Claim>),
            Self::Leases => leases::leases(call).await.map(untyped::<endpoints::UpdateLeases>),
        }
    }
}

/// Accepts only the response type that the table declares for `E`.
fn untyped<E: Endpoint>(response: JsonResponse<E::Response>) -> JsonResponse<()> {
    response.untyped()
}
