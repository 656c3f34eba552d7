//! The processing common to all requests: the origin check, common response headers and panic handling.
//!
//! The most frequent calls ([`super::fast_routes`]) go directly from here to their handlers. All other requests go
//! through the router, which is slower because it clones routes and boxes futures for each request.

use std::{
    net::IpAddr,
    panic::AssertUnwindSafe,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use axum::{
    Router,
    body::Body,
    extract::{MatchedPath, Request},
    http::{
        HeaderMap, HeaderName, HeaderValue, Method, Uri, Version,
        header::{self, Entry},
    },
    middleware::Next,
    response::{IntoResponse, Response},
};
use futures::{
    FutureExt, TryFutureExt,
    future::{Either, ready},
};
use hyper::{
    body::{Body as _, Incoming},
    service::Service,
};
use hyper_util::service::TowerToHyperService;
use raftq_raft::MemoryClass;
use raftq_types::{access::AuthMode, error_code::ErrorCode};
use tokio::time::Instant;

use super::{
    HttpState,
    auth::{Credentials, local_users::PROBE_ROUTES},
    conn::{client_connection::ClientConnection, disconnect::DisconnectWatcher, drain_body::DrainOnDrop},
    error::ApiError,
    fast_routes::FastRoute,
    metrics::route_label,
    request::{
        ApiRequest, headers,
        memory::shortage_error,
        read::abort_error,
        response::{IndexedResponse, ResponseIndex},
    },
    response_body::{ResponseBody, large_buffer_bytes},
};

/// The metrics label for requests to unknown paths. Clients control those paths, so the paths must not become labels.
const NO_ROUTE: &str = "none";
static INDEX: HeaderName = HeaderName::from_static(headers::INDEX);
static TOKEN_EXPIRES: HeaderName = HeaderName::from_static(headers::TOKEN_EXPIRES);

/// Handles the requests of a connection.
#[derive(Clone)]
pub struct Middleware {
    pub http: Arc<HttpState>,
    pub router: TowerToHyperService<Router>,
}

impl Middleware {
    /// Handles a request. This uses future combinators because an `async fn` would store the arguments twice, in each
    /// of ten thousand waiting requests.
    pub fn handle(
        &self,
        request: hyper::Request<Incoming>,
        mut caller: DisconnectWatcher,
    ) -> impl Future<Output = Result<Response<ResponseBody>, !>> + Send + use<> {
        let started_at = Instant::now();
        let http = Arc::clone(&self.http);
        // The metrics and the web UI are bounded, and operators need them during a shortage.
        let is_api_read = request.method() == Method::GET && request.uri().path().starts_with("/v1/");
        let body_bytes = request.body().size_hint().lower();
        let request = if should_drain(&request) {
            request.map(|body| Body::new(DrainOnDrop::new(body)))
        } else {
            request.map(Body::new)
        };

        let connection = caller.connection().cloned();
        let active = connection.clone().map(|connection| connection.begin_request(body_bytes));

        let fast_route = fast_route(&request);
        let rejection = local_user_rejection(&http, connection.as_deref(), &request).or_else(|| {
            check_origin(&http, request.uri(), request.version(), request.headers()).err().map(ApiError::into_response)
        });
        let audience = if rejection.is_some() { MembersAudience::Nobody } else { members_audience(&http, &mut caller) };

        let response = match rejection {
            Some(response) => Either::Left(ready(IndexedResponse { response, index: None })),
            None => Either::Right(self.dispatch(fast_route, request, caller)),
        };
        response.map(move |IndexedResponse { mut response, index }| {
            if is_api_read {
                reject_if_too_large(&http, &mut response);
            }
            set_index_header(&http, &mut response, index);
            set_token_expiry_header(connection.as_deref(), &mut response);
            if audience.includes_client() {
                http.members_header.add_to(&http.node, &mut response);
            }
            disable_caching(&mut response);

            record_metrics(&http, fast_route, &mut response, started_at);
            Ok(response.map(|body| ResponseBody::new(body, http, active)))
        })
    }

    /// Passes the request to its handler.
    fn dispatch(
        &self,
        fast_route: Option<FastRoute>,
        mut request: Request,
        caller: DisconnectWatcher,
    ) -> impl Future<Output = IndexedResponse> + Send + use<> {
        let Some(fast_route) = fast_route else {
            request.extensions_mut().insert(caller);
            return Either::Left(self.router.call(request).map(|result| {
                let response = result.into_response();
                let index = response.extensions().get::<ResponseIndex>().map(|index| index.0);
                IndexedResponse { response, index }
            }));
        };

        let route = fast_route.route();
        let handler = ApiRequest::read(request, Arc::clone(&self.http), caller, Some(&route))
            .and_then(move |call| fast_route.handle(call));
        Either::Right(panic_to_response(route.path, handler).map(|result| match result {
            Ok(response) => response.into_indexed(),
            Err(error) => IndexedResponse { response: error.into_response(), index: None },
        }))
    }
}

/// Whether the client of a request can learn the addresses of the members.
enum MembersAudience {
    Nobody,
    Anybody,
    TokenHolder(Arc<AtomicBool>),
}

impl MembersAudience {
    fn includes_client(&self) -> bool {
        match self {
            Self::Nobody => false,
            Self::Anybody => true,
            Self::TokenHolder(has_valid_token) => has_valid_token.load(Ordering::Relaxed),
        }
    }
}

/// A client of the admin socket must not move to another node, where it would not be an administrator.
fn members_audience(http: &HttpState, caller: &mut DisconnectWatcher) -> MembersAudience {
    if caller.is_administrator() {
        MembersAudience::Nobody
    } else if http.authenticator.access().mode == AuthMode::Require
        || caller.connection().is_some_and(|client| client.local_rejection().is_some())
    {
        MembersAudience::TokenHolder(caller.watch_token())
    } else {
        MembersAudience::Anybody
    }
}

/// Rejects a local user that the node does not admit, unless tokens are required or the request is a probe.
fn local_user_rejection(http: &HttpState, client: Option<&ClientConnection>, request: &Request) -> Option<Response> {
    client?.local_rejection()?;
    let path = request.uri().path();
    if http.authenticator.access().mode == AuthMode::Require || PROBE_ROUTES.contains(&path) {
        return None;
    }
    // Every route that is not public verifies a job's credential, and limits the request to its permissions.
    let authorization = request.headers().get(header::AUTHORIZATION);
    if authorization.is_some_and(|value| Credentials::from_header(value.as_bytes()).of_job().is_some()) {
        return None;
    }

    let mut response = http.check_local_user(client, path).err()?.into_response();
    if request.version() < Version::HTTP_2 {
        // The client must reconnect to benefit from a new group membership.
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    Some(response)
}

/// Returns whether to drain the body if the request is rejected early. An HTTP/1 client that waits for `100 Continue`
/// never sends the body, and a chunked HTTP/1 body does not report its end, so draining would cost a task per request.
fn should_drain(request: &hyper::Request<Incoming>) -> bool {
    let body = request.body();
    let is_announced = || body.size_hint().exact().is_some() && !request.headers().contains_key(header::EXPECT);
    !body.is_end_stream() && (request.version() == Version::HTTP_2 || is_announced())
}

fn fast_route(request: &Request) -> Option<FastRoute> {
    if request.method() != Method::POST {
        return None;
    }
    let path = request.uri().path();
    FastRoute::ALL.into_iter().find(|fast_route| fast_route.route().path == path)
}

/// Replaces the response to a read with `busy` if the budget has no room for it. A write cannot be taken back, so its
/// response is always sent.
fn reject_if_too_large(http: &HttpState, response: &mut Response) {
    let budget = http.node.request_budget();
    if large_buffer_bytes(response.body())
        .is_some_and(|bytes| budget.try_reserve(MemoryClass::LargeResponse, bytes).is_none())
    {
        let extensions = std::mem::take(response.extensions_mut());
        *response = shortage_error().into_response();
        *response.extensions_mut() = extensions;
    }
}

/// Records the matched route in the router's response, for use in metrics.
pub async fn record_route(request: Request, next: Next) -> Response {
    let route = request.extensions().get::<MatchedPath>().cloned();
    let path = route.as_ref().map_or(NO_ROUTE, MatchedPath::as_str);
    let mut response = panic_to_response(path, next.run(request).map(Ok)).await.into_response();
    if let Some(route) = route {
        response.extensions_mut().insert(route);
    }
    response
}

fn record_metrics(http: &HttpState, fast_route: Option<FastRoute>, response: &mut Response, started_at: Instant) {
    let matched_path = response.extensions_mut().remove::<MatchedPath>();
    let matched_route = matched_path.as_ref().map(|path| route_label(path.as_str()));
    let route = fast_route.map(|fast_route| fast_route.route().path).or(matched_route).unwrap_or(NO_ROUTE);
    http.metrics.record(route, response.status().as_u16(), started_at.elapsed());
}

/// Converts a handler panic into status 500. The panic hook has already logged the location and message.
fn panic_to_response<T>(
    route: &str,
    handler: impl Future<Output = Result<T, ApiError>>,
) -> impl Future<Output = Result<T, ApiError>> {
    AssertUnwindSafe(handler).catch_unwind().map(move |result| {
        result.unwrap_or_else(|payload| {
            if let Ok(error) = abort_error(payload) {
                return Err(error);
            }
            tracing::error!(route, "a handler panicked");
            Err(ApiError::internal())
        })
    })
}

/// Sets `raftq-index` to the index that the response reflects, or to this node's applied index for errors.
fn set_index_header(http: &HttpState, response: &mut Response, index: Option<u64>) {
    // A response forwarded from the leader already has the header.
    let Entry::Vacant(entry) = response.headers_mut().entry(&INDEX) else { return };
    let index = index.unwrap_or_else(|| http.applied_index());
    // Unlike `format!`, `concat` allocates the exact size, which the header value can adopt as it is.
    if let Ok(value) = HeaderValue::try_from([http.cluster_id(), ".", &index.to_string()].concat()) {
        entry.insert(value);
    }
}

/// Sets `raftq-token-expires` if the request's token expires soon.
fn set_token_expiry_header(connection: Option<&ClientConnection>, response: &mut Response) {
    if let Some(at) = connection.and_then(ClientConnection::token_expires_at) {
        response.headers_mut().insert(&TOKEN_EXPIRES, HeaderValue::from(at));
    }
}

/// Disables caching, because browsers and proxies could otherwise store a response on disk, and jobs can contain
/// secrets. The web UI's static files set a different policy.
fn disable_caching(response: &mut Response) {
    if let Entry::Vacant(entry) = response.headers_mut().entry(header::CACHE_CONTROL) {
        entry.insert(HeaderValue::from_static("no-store"));
    }
}

/// Prevents web pages from making a browser submit commands. `Host` must be an IP address or a known name, because a
/// page's own hostname could resolve to this node. `Origin`, if present, must be this node. Load balancer health checks
/// use HTTP/1.0, which does not require `Host`. Browsers always send the header.
fn check_origin(http: &HttpState, uri: &Uri, version: Version, headers: &HeaderMap) -> Result<(), ApiError> {
    let mut hosts = headers.get_all(header::HOST).iter();
    // HTTP/2 has the host in the request's target.
    let target_host = || uri.authority().map(axum::http::uri::Authority::as_str);
    let host = match (hosts.next(), hosts.next()) {
        (None, _) if version < Version::HTTP_11 && !headers.contains_key(header::ORIGIN) => return Ok(()),
        (Some(host), None) => Some(host.to_str().unwrap_or_default()),
        (None, _) => target_host(),
        (Some(_), Some(_)) => None,
    };
    // With two Host headers, a proxy in front of this node might have checked the other header (RFC 9112, 3.2).
    let Some(host) = host else { return Err(ApiError::invalid("host", "expected exactly one Host header")) };

    let is_allowed_host = |host: &str| is_known_host(host, &http.names) || is_covered_by_certificate(http, host);
    if let Some(unknown) = target_host().into_iter().chain([host]).find(|host| !is_allowed_host(host)) {
        let message = format!(
            "host '{}' is not allowed; use an IP address, localhost or a name in the node's certificate, or add the \
             host to `names` in the node's configuration",
            raftq_types::limits::truncate_for_quote(unknown)
        );
        return Err(ApiError::new(ErrorCode::Forbidden, message));
    }

    match headers.get(header::ORIGIN).map(|origin| origin.to_str().unwrap_or_default()) {
        None => Ok(()),
        Some(origin)
            if origin.strip_prefix("http://") == Some(host) || origin.strip_prefix("https://") == Some(host) =>
        {
            Ok(())
        }
        Some(_) => Err(ApiError::new(ErrorCode::Forbidden, "cross-origin requests to this API are not allowed")),
    }
}

fn is_known_host(host: &str, names: &[String]) -> bool {
    let name = without_port(host);
    let address = name.trim_start_matches('[').trim_end_matches(']');
    address.parse::<IpAddr>().is_ok()
        || name.eq_ignore_ascii_case("localhost")
        || names.iter().any(|known| known.eq_ignore_ascii_case(name))
}

/// Returns whether the node's certificate covers the host. A third party could not obtain a certificate for that name.
fn is_covered_by_certificate(http: &HttpState, host: &str) -> bool {
    let tls = http.tls.api.config();
    let host = without_port(host);
    tls.credentials.as_ref().is_some_and(|own| own.certificate.covers(host))
        || tls.external.as_ref().is_some_and(|external| external.certificate.covers(host))
}

fn without_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) && !name.is_empty() => match name {
            // An IPv6 address without brackets: its colons don't begin a port.
            name if name.contains(':') && !name.ends_with(']') => host,
            name => name,
        },
        _ => host,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_must_be_ip_localhost_or_configured() {
        let names = ["queue.example".to_owned()];
        for host in ["127.0.0.1:7401", "127.0.0.1", "[::1]:7401", "[::1]", "::1", "LOCALHOST:1", "queue.example:80"] {
            assert!(is_known_host(host, &names), "{host}");
        }
        for host in ["", "evil.example", "evil.example:7401", "127.0.0.1.evil.example", "localhost.evil.example"] {
            assert!(!is_known_host(host, &names), "{host}");
        }
    }

    /// Returns the size of a function's return type without calling the function.
    fn return_type_size<A, B, C, R>(_: impl Fn(A, B, C) -> R) -> usize {
        size_of::<R>()
    }

    #[test]
    fn pending_request_future_is_small() {
        let bytes = return_type_size(Middleware::handle);
        assert!(bytes <= 4 << 10, "{bytes} bytes, in each of ten thousand that wait");
    }

    #[tokio::test]
    async fn handler_panic_returns_response() {
        let answer = panic_to_response::<Response>("/v1/jobs", async { panic!("as a handler might") }).await;
        assert_eq!(answer.into_response().status().as_u16(), 500);
    }

    #[test]
    fn hot_calls_require_post_and_exact_path() {
        let is_hot = |method: Method, path: &str| {
            let request = Request::builder().method(method).uri(path).body(Body::empty()).unwrap();
            fast_route(&request).is_some()
        };
        for path in FastRoute::ALL.map(|fast_route| fast_route.route().path) {
            assert!(is_hot(Method::POST, path), "{path}");
            assert!(is_hot(Method::POST, &format!("{path}?a=b")), "{path}");
            assert!(!is_hot(Method::GET, path), "{path}");
            assert!(!is_hot(Method::POST, &format!("{path}/")), "{path}");
        }
    }
}
