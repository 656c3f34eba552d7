//! /v1/openapi.json

use axum::{
    http::header,
    response::{IntoResponse, Response},
};

const OPENAPI: &str = include_str!("../../../../api/openapi.json");

pub async fn openapi() -> Response {
    ([(header::CONTENT_TYPE, "application/json")], OPENAPI).into_response()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::Value;

    use super::*;
    use crate::http::fast_routes::FAST_ROUTES;

    /// Returns the path and methods of each `.route("...")` and of the routes that the middleware handles.
    fn routes() -> BTreeMap<String, Vec<String>> {
        let source = include_str!("../router.rs");
        let mut routes: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for call in source.split(".route(").skip(1) {
            // A route extends to the next call or to the end of the function.
            let call = call.split("\n}").next().unwrap_or(call);
            let Some((path, rest)) = call.trim_start().strip_prefix('"').and_then(|path| path.split_once('"')) else {
                continue;
            };
            let methods = ["get", "post", "put", "patch", "delete"];
            let is_used = |method: &&str| [" ", "."].iter().any(|before| rest.contains(&format!("{before}{method}(")));
            let used = methods.into_iter().filter(is_used);
            routes.entry(path.to_owned()).or_default().extend(used.map(str::to_owned));
        }
        for (path, _) in FAST_ROUTES {
            routes.entry(path.to_owned()).or_default().push("post".to_owned());
        }
        routes
    }

    #[test]
    fn openapi_lists_exactly_the_routes() {
        let document: Value = serde_json::from_str(OPENAPI).expect("JSON");
        let paths = document["paths"].as_object().expect("paths");
        let routes = routes();
        assert!(routes.len() > 30, "{routes:?}");
        for (path, methods) in &routes {
            let described: Vec<_> = paths
                .get(path)
                .and_then(Value::as_object)
                .map(|path| path.keys().cloned().collect())
                .unwrap_or_default();
            let (mut methods, mut described) = (methods.clone(), described);
            methods.sort();
            described.sort();
            assert_eq!(methods, described, "{path}");
        }
        assert_eq!(paths.len(), routes.len());
    }

    #[test]
    fn every_job_field_is_documented() {
        let document: Value = serde_json::from_str(OPENAPI).expect("JSON");
        let described = &document["components"]["schemas"]["Job"]["properties"];
        for field in raftq_api::Field::ALL {
            assert!(described[field.name()].is_object(), "{}", field.name());
        }
    }
}
