//! A request with its decoded JSON body.

use std::sync::Arc;

use axum::extract::{FromRequest, Request};
use raftq_api::endpoints::Route;
use serde::de::DeserializeOwned;

use super::{ApiRequest, EmptyBody};
use crate::http::{HttpState, error::ApiError};

/// An admitted request and its body. An empty body means `{}` if the table of endpoints declares the body optional.
pub struct WithBody<T>(pub ApiRequest, pub T);

impl<T: DeserializeOwned + Send + 'static> FromRequest<Arc<HttpState>> for WithBody<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, http: &Arc<HttpState>) -> Result<Self, ApiError> {
        let empty_body = meaning_of_empty_body(&request);
        let call = ApiRequest::from_request(request, http).await?;
        let body = call.decode_json(empty_body).await?;
        Ok(Self(call, body))
    }
}

fn meaning_of_empty_body(request: &Request) -> EmptyBody {
    match request.extensions().get::<Route>() {
        Some(route) if !route.requires_body => EmptyBody::EmptyObject,
        Some(_) | None => EmptyBody::Invalid,
    }
}
