//! Every operation of the HTTP API, defined once in `table.rs`. The router and the Rust client use that table.
//!
//! Each operation is a type that implements [`Endpoint`], and a value of that type holds the path parameter:
//!
//! ```
//! use raftq_api::endpoints::{Endpoint, GroupQuery, ShowGroup};
//!
//! let group = ShowGroup("nightly/etl".to_owned());
//! assert_eq!(group.path(), "/v1/groups/nightly%2Fetl");
//! assert_eq!(group.path_and_query(&GroupQuery { wait_ms: 500 }), "/v1/groups/nightly%2Fetl?wait_ms=500");
//! ```
//!
//! Only raftq's own crates may use this module. The compatibility promise does not cover it.

mod bodies;
mod cluster_table;
mod join_bodies;
mod plan_bodies;
mod preview_bodies;
mod queries;
mod select_bodies;
mod table;

use std::{fmt::Display, sync::LazyLock};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use raftq_types::access::permissions::AccessAction;
use serde::Serialize;

pub use self::{
    bodies::*, cluster_table::*, join_bodies::*, plan_bodies::*, preview_bodies::*, queries::*, select_bodies::*,
    table::*,
};
#[cfg(test)]
use crate::openapi::operation::{Components, Operation};

/// The OpenAPI specification of all operations.
pub const OPENAPI: &str = include_str!("../../openapi.json");

/// All characters except the unreserved characters of RFC 3986.
const ESCAPED_IN_PATH: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// One operation of the API.
pub trait Endpoint {
    const ROUTE: Route;
    /// The parameter in the path, or `()` if there is none.
    type PathParameter;
    /// The query parameters, or `()` if there are none.
    type Query: Serialize;
    /// The request body, or `()` if there is none.
    type Body;
    /// The body of a successful response.
    type Response;

    /// Returns the path with its parameter filled in and percent-encoded.
    fn path(&self) -> String;

    /// Appends the query parameters that are set to the path.
    fn path_and_query(&self, query: &Self::Query) -> String {
        let query = serde_urlencoded::to_string(query).expect("query parameters are text, numbers or booleans");
        if query.is_empty() { self.path() } else { format!("{}?{query}", self.path()) }
    }
}

/// The parts of an [`Endpoint`] that do not depend on its types.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    pub method: Method,
    /// The path, with its parameter in braces.
    pub path: &'static str,
    pub permission: Permission,
    pub has_query: bool,
    /// False if the operation has no body, or if an empty body means `{}`.
    pub requires_body: bool,
}

/// The HTTP methods that the API uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    Get,
    Post,
    Put,
    Patch,
    Delete,
}

/// What a token must have for a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// No token is required, because the route exposes no data.
    Public,
    AnyToken,
    /// A token that permits this action.
    Action(AccessAction),
}

impl Method {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Get => "GET",
            Self::Post => "POST",
            Self::Put => "PUT",
            Self::Patch => "PATCH",
            Self::Delete => "DELETE",
        }
    }
}

/// Replaces the parameter in braces with a value.
fn fill_path(pattern: &str, value: &dyn Display) -> String {
    let (start, rest) = pattern.split_once('{').expect("the path has a parameter");
    let (_, end) = rest.split_once('}').expect("the parameter ends with a brace");
    format!("{start}{}{end}", utf8_percent_encode(&value.to_string(), ESCAPED_IN_PATH))
}

/// The routes of all operations.
pub static ROUTES: LazyLock<Vec<Route>> = LazyLock::new(|| [table::OWN_ROUTES, cluster_table::OWN_ROUTES].concat());

#[cfg(test)]
pub(crate) fn response_decoders() -> Vec<crate::tests::responses::Decoder> {
    table::own_response_decoders().into_iter().chain(cluster_table::own_response_decoders()).collect()
}

/// Describes all operations for `openapi.json`.
#[cfg(test)]
pub(crate) fn operations(components: &mut Components) -> Vec<Operation> {
    table::own_operations(components).into_iter().chain(cluster_table::own_operations(components)).collect()
}

/// Defines a type for each operation, and its entry in [`ROUTES`]. The entries are grouped by the prefix of
/// their paths, and then by their OpenAPI tag:
///
/// ```text
/// Name(PathParameter) = Method "path", Permission, query: Query, body: Body => Response;
/// ```
///
/// The permission is `Public`, `AnyToken` or an [`AccessAction`]. The path parameter, the query and the body can be
/// left out, and `optional_body` instead of `body` means that a request can have an empty body.
///
/// An entry can have `#[openapi(...)]` attributes, which describe unusual headers and statuses. They call the methods
/// of `Operation` in `openapi/operation.rs`.
macro_rules! endpoints {
    ($(under $prefix:literal: $($tag:literal {$(
        $(#[doc = $doc:literal])+
        $(#[openapi($($detail:ident $arguments:tt),+)])*
        $name:ident $(($parameter:ty))? = $method:ident $path:literal, $permission:ident
            $(, query: $query:ty)? $(, body: $body:ty)?
            $(, optional_body: $optional_body:ty)?
            => $response:ty;
    )*})*)*) => {
        $($($(
            $(#[doc = $doc])+
            #[derive(Clone, Debug)]
            pub struct $name $((pub $parameter))?;

            impl super::Endpoint for $name {
                const ROUTE: super::Route = super::Route {
                    method: super::Method::$method,
                    path: concat!($prefix, $path),
                    permission: endpoints!(@permission $permission),
                    has_query: endpoints!(@is_present $($query)?),
                    requires_body: endpoints!(@is_present $($body)?),
                };
                type PathParameter = endpoints!(@or_unit $($parameter)?);
                type Query = endpoints!(@or_unit $($query)?);
                type Body = endpoints!(@or_unit $($body)? $($optional_body)?);
                type Response = $response;

                fn path(&self) -> String {
                    endpoints!(@path self $($parameter)?)
                }
            }
        )*)*)*

        pub(super) const OWN_ROUTES: &[super::Route] = &[$($($(<$name as super::Endpoint>::ROUTE,)*)*)*];

        #[cfg(test)]
        pub(super) fn own_response_decoders() -> Vec<$crate::tests::responses::Decoder> {
            vec![$($($($crate::tests::responses::Decoder::of::<$name>(),)*)*)*]
        }

        #[cfg(test)]
        pub(super) fn own_operations(components: &mut Components) -> Vec<Operation> {
            vec![$($($(
                Operation::new::<$name>(components, $tag, stringify!($name), concat!($($doc, "\n"),+))
                    .requires_body(endpoints!(@is_present $($body)?))
                    $($(.$detail $arguments)+)*,
            )*)*)*]
        }
    };
    (@permission Public) => { super::Permission::Public };
    (@permission AnyToken) => { super::Permission::AnyToken };
    (@permission $action:ident) => { super::Permission::Action(super::AccessAction::$action) };
    (@is_present) => { false };
    (@is_present $type:ty) => { true };
    (@or_unit) => { () };
    (@or_unit $type:ty) => { $type };
    (@path $endpoint:ident) => { Self::ROUTE.path.to_owned() };
    (@path $endpoint:ident $parameter:ty) => { super::fill_path(Self::ROUTE.path, &$endpoint.0) };
}
use endpoints;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::JobId;

    #[test]
    fn path_escapes_its_parameter() {
        assert_eq!(CancelJob(JobId(7)).path(), "/v1/jobs/7/cancel");
        assert_eq!(PauseWorker("a/b?c#%é-._~".to_owned()).path(), "/v1/workers/a%2Fb%3Fc%23%25%C3%A9-._~/pause");
    }

    #[test]
    fn query_omits_parameters_that_are_not_set() {
        assert_eq!(ListQueues.path_and_query(&()), "/v1/queues");
        assert_eq!(ListGroups.path_and_query(&GroupListQuery::default()), "/v1/groups");
        let query = JobListQuery { filter: Some("a&b=c".to_owned()), limit: Some(5), ..JobListQuery::default() };
        assert_eq!(ListJobs.path_and_query(&query), "/v1/jobs?filter=a%26b%3Dc&limit=5");
    }
}
