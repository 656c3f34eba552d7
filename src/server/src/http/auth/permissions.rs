//! A router that enforces the permission of each route in the table of endpoints.

use std::sync::Arc;

use axum::{
    Extension, Router,
    extract::Request,
    handler::Handler,
    middleware::from_fn,
    response::Response,
    routing::{MethodFilter, MethodRouter, on},
};
use futures::future::BoxFuture;
use raftq_api::endpoints::{Endpoint, Method, Permission, Route};
use raftq_types::access::Role;

use crate::http::{
    HttpState,
    auth::audit,
    request::{params, signature::Handles},
};

type State = Arc<HttpState>;
/// What axum's handler for any async function returns.
type ResponseFuture = BoxFuture<'static, Response>;

/// A router in which every route has a required permission.
#[derive(Default)]
pub struct GuardedRouter {
    router: Router<State>,
    routes: Vec<Route>,
}

impl GuardedRouter {
    /// Adds the handler of an endpoint. Writes that need an operator or an administrator are audited.
    pub fn route<E: Endpoint, T: 'static>(
        self,
        handler: impl Handler<T, State, Future = ResponseFuture> + Handles<E, T>,
    ) -> Self {
        self.unchecked_route(E::ROUTE, handler)
    }

    /// Adds a route that is audited although it needs neither an operator nor an administrator.
    pub fn audited_route<E: Endpoint, T: 'static>(
        self,
        handler: impl Handler<T, State, Future = ResponseFuture> + Handles<E, T>,
    ) -> Self {
        self.add(E::ROUTE, check_query(E::ROUTE, audited(guard(E::ROUTE, ErasedHandler::new(handler)))))
    }

    /// Like [`Self::route`], but does not check the handler's signature.
    pub fn unchecked_route<T: 'static>(
        self,
        route: Route,
        handler: impl Handler<T, State, Future = ResponseFuture>,
    ) -> Self {
        self.add(route, check_query(route, guard(route, ErasedHandler::new(handler))))
    }

    /// Adds an unchecked route that ignores query parameters, because browsers and probes may add their own.
    pub fn lenient_route<T: 'static>(
        self,
        route: Route,
        handler: impl Handler<T, State, Future = ResponseFuture>,
    ) -> Self {
        self.add(route, guard(route, ErasedHandler::new(handler)))
    }

    #[cfg(test)]
    pub fn routes(&self) -> &[Route] {
        &self.routes
    }

    pub fn into_router(self) -> Router<State> {
        self.router
    }

    fn add(mut self, route: Route, handler: MethodRouter<State>) -> Self {
        self.routes.push(route);
        // The name of a file includes its folder. OpenAPI has no syntax for a parameter that spans segments.
        let path = route.path.replace("{file}", "{*file}");
        Self { router: self.router.route(&path, handler), ..self }
    }
}

/// Gives all handlers one type, so that axum's routing code is compiled once instead of for each of them. This costs no
/// allocation per request, because axum has already boxed the handler's future.
#[derive(Clone)]
struct ErasedHandler(Arc<dyn Fn(Request, State) -> ResponseFuture + Send + Sync>);

impl ErasedHandler {
    fn new<T: 'static>(handler: impl Handler<T, State, Future = ResponseFuture>) -> Self {
        Self(Arc::new(move |request, state| handler.clone().call(request, state)))
    }
}

impl Handler<(), State> for ErasedHandler {
    type Future = ResponseFuture;

    fn call(self, request: Request, state: State) -> ResponseFuture {
        (self.0)(request, state)
    }
}

fn filter(method: Method) -> MethodFilter {
    match method {
        Method::Get => MethodFilter::GET,
        Method::Post => MethodFilter::POST,
        Method::Put => MethodFilter::PUT,
        Method::Patch => MethodFilter::PATCH,
        Method::Delete => MethodFilter::DELETE,
    }
}

/// Attaches the route to each request, so that `ApiRequest` can check the permission.
fn guard(route: Route, handler: ErasedHandler) -> MethodRouter<State> {
    let guarded = on(filter(route.method), handler).layer(Extension(route));
    match route.permission {
        Permission::Action(action) if matches!(action.requirement().role, Role::Operate | Role::Admin) => {
            audited(guarded)
        }
        Permission::Public | Permission::AnyToken | Permission::Action(_) => guarded,
    }
}

/// Writes an audit line for each write request.
fn audited(handler: MethodRouter<State>) -> MethodRouter<State> {
    handler.layer(from_fn(audit::record))
}

/// Rejects all query parameters if the route has none. Other handlers validate their own parameters.
fn check_query(route: Route, handler: MethodRouter<State>) -> MethodRouter<State> {
    if route.has_query { handler } else { handler.route_layer(from_fn(params::reject_any_middleware)) }
}
