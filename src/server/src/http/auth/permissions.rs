//! A router that enforces the permission of each route in the table of endpoints.

use std::sync::Arc;

use axum::{
    Extension, Router,
    handler::Handler,
    middleware::from_fn,
    routing::{MethodFilter, MethodRouter, on},
};
use raftq_api::endpoints::{Method, Permission, Route};
use raftq_types::access::Role;

use crate::http::{HttpState, auth::audit, request::params};

type State = Arc<HttpState>;

/// A router in which every route has a required permission.
#[derive(Default)]
pub struct GuardedRouter {
    router: Router<State>,
    routes: Vec<Route>,
}

impl GuardedRouter {
    /// Adds a route. Writes that need an operator or an administrator are audited.
    pub fn route<T: 'static>(self, route: Route, handler: impl Handler<T, State>) -> Self {
        self.add(route, check_query(route, guard(route, on(filter(route.method), handler))))
    }

    /// Adds a route that is audited although it needs neither an operator nor an administrator.
    pub fn audited_route<T: 'static>(self, route: Route, handler: impl Handler<T, State>) -> Self {
        self.add(route, check_query(route, audited(guard(route, on(filter(route.method), handler)))))
    }

    /// Adds a route that ignores query parameters, because browsers and probes may add their own.
    pub fn lenient_route<T: 'static>(self, route: Route, handler: impl Handler<T, State>) -> Self {
        self.add(route, guard(route, on(filter(route.method), handler)))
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
        Self { router: self.router.route(route.path, handler), ..self }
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

/// Attaches the route's permission to each request, for `ApiRequest` to check.
fn guard(route: Route, handler: MethodRouter<State>) -> MethodRouter<State> {
    let guarded = handler.layer(Extension(route.permission));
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
