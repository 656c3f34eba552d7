//! A request with its decoded JSON body.

use std::sync::Arc;

use axum::extract::{FromRequest, Request};
use raftq_api::endpoints::Route;
use serde::de::DeserializeOwned;

use super::ApiRequest;
use crate::http::{HttpState, error::ApiError};

/// An admitted request and its body. An empty body means `{}` if the table of endpoints declares the body optional.
pub struct WithBody<T>(pub ApiRequest, pub T);

impl<T: DeserializeOwned + Send + 'static> FromRequest<Arc<HttpState>> for WithBody<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, http: &Arc<HttpState>) -> Result<Self, ApiError> {
        let is_required = request.extensions().get::<Route>().is_none_or(|route| route.requires_body);
        let call = ApiRequest::read(request, Arc::clone(http)).await?;
        let body = if is_required { call.decode().await? } else { call.decode_or_empty().await? };
        Ok(Self(call, body))
    }
}
