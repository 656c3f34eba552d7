//! The permission that each route requires. A route cannot be added without declaring a permission.

use std::{collections::BTreeSet, sync::Arc};

use axum::{Extension, Router, middleware::from_fn, routing::MethodRouter};
use raftq_types::access::{Role, permissions::AccessAction};

use crate::http::{HttpState, auth::audit, request::params};

/// What a token must have for a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// No token is required, because the route exposes no data.
    Public,
    AnyToken,
    /// A token that permits this action.
    Action(AccessAction),
}

/// The methods of a route, with their required permissions.
pub struct GuardedRoute(MethodRouter<Arc<HttpState>>);

pub fn requires(need: Permission, methods: MethodRouter<Arc<HttpState>>) -> GuardedRoute {
    let guarded = GuardedRoute(methods.layer(Extension(need)));
    match need {
        Permission::Action(act) if matches!(act.requirement().role, Role::Operate | Role::Admin) => guarded.audited(),
        Permission::Public | Permission::AnyToken | Permission::Action(_) => guarded,
    }
}

impl GuardedRoute {
    /// Writes an audit line for each write request.
    pub fn audited(self) -> Self {
        Self(self.0.layer(from_fn(audit::record)))
    }

    /// Adds more methods to the same route.
    pub fn and(self, other: Self) -> Self {
        Self(self.0.merge(other.0))
    }
}

/// A router in which every route declares a required permission.
#[derive(Default)]
pub struct GuardedRouter {
    router: Router<Arc<HttpState>>,
    paths: BTreeSet<String>,
}

impl GuardedRouter {
    pub fn route(mut self, path: &str, guarded: GuardedRoute) -> Self {
        self.paths.insert(path.to_owned());
        Self { router: self.router.route(path, guarded.0), ..self }
    }

    pub fn merge(mut self, other: Self) -> Self {
        self.paths.extend(other.paths);
        Self { router: self.router.merge(other.router), ..self }
    }

    /// Makes these routes reject all query parameters.
    pub fn without_parameters(self) -> Self {
        Self { router: self.router.route_layer(from_fn(params::reject_any_middleware)), ..self }
    }

    /// Returns the route patterns, with path parameters in braces.
    #[cfg(test)]
    pub fn paths(&self) -> &BTreeSet<String> {
        &self.paths
    }

    pub fn into_router(self) -> Router<Arc<HttpState>> {
        self.router
    }
}
