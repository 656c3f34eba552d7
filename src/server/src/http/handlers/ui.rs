//! The web UI at / and its modules and styles under /ui/, embedded in the binary.

use std::hash::{DefaultHasher, Hash, Hasher};

use axum::{
    extract::Path,
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};

use crate::http::error::ApiError;

/// The page may load files from this node and send requests to it, and nothing else. It has no inline code.
const CSP_VALUE: &str = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
const CSS: &str = "text/css; charset=utf-8";
const JAVASCRIPT: &str = "text/javascript; charset=utf-8";

struct StaticAsset {
    name: &'static str,
    media: &'static str,
    text: &'static str,
}

macro_rules! files {
    ($($name:literal $media:expr;)*) => {
        &[$(StaticAsset { name: $name, media: $media, text: include_str!(concat!("../../../ui/", $name)) },)*]
    };
}

const INDEX: StaticAsset =
    StaticAsset { name: "index.html", media: "text/html; charset=utf-8", text: include_str!("../../../ui/index.html") };
static FILES: &[StaticAsset] = files! {
    "api.js" JAVASCRIPT;
    "attention.js" JAVASCRIPT;
    "bar-chart.js" JAVASCRIPT;
    "bulk.js" JAVASCRIPT;
    "cache.js" JAVASCRIPT;
    "cancel.js" JAVASCRIPT;
    "cluster.js" JAVASCRIPT;
    "control-lines.js" JAVASCRIPT;
    "controls.css" CSS;
    "controls.js" JAVASCRIPT;
    "dependencies.js" JAVASCRIPT;
    "dependency-graph.js" JAVASCRIPT;
    "dom.js" JAVASCRIPT;
    "failure-groups.js" JAVASCRIPT;
    "graph-layout.js" JAVASCRIPT;
    "group-progress.js" JAVASCRIPT;
    "groups-view.js" JAVASCRIPT;
    "health-banner.js" JAVASCRIPT;
    "health.js" JAVASCRIPT;
    "icon.svg" "image/svg+xml";
    "icons.js" JAVASCRIPT;
    "job-actions.js" JAVASCRIPT;
    "job-counts.js" JAVASCRIPT;
    "job-filters.js" JAVASCRIPT;
    "job-list.js" JAVASCRIPT;
    "job-output.js" JAVASCRIPT;
    "job-panel.css" CSS;
    "job-panel.js" JAVASCRIPT;
    "job-queries.js" JAVASCRIPT;
    "job-row.js" JAVASCRIPT;
    "job-sections.js" JAVASCRIPT;
    "job-status.js" JAVASCRIPT;
    "job-steps.js" JAVASCRIPT;
    "job-table.js" JAVASCRIPT;
    "job-text.js" JAVASCRIPT;
    "jobs-view.js" JAVASCRIPT;
    "jobs.css" CSS;
    "limits-card.js" JAVASCRIPT;
    "login.js" JAVASCRIPT;
    "main.js" JAVASCRIPT;
    "named-resources.js" JAVASCRIPT;
    "notice.js" JAVASCRIPT;
    "output-view.js" JAVASCRIPT;
    "output.js" JAVASCRIPT;
    "overview-view.js" JAVASCRIPT;
    "overview.css" CSS;
    "preferences.js" JAVASCRIPT;
    "progress.js" JAVASCRIPT;
    "queues-view.js" JAVASCRIPT;
    "range.js" JAVASCRIPT;
    "render.js" JAVASCRIPT;
    "resources.css" CSS;
    "root-cause.js" JAVASCRIPT;
    "routes.js" JAVASCRIPT;
    "running-jobs.js" JAVASCRIPT;
    "schedules.js" JAVASCRIPT;
    "search-box.js" JAVASCRIPT;
    "search-query.js" JAVASCRIPT;
    "search-suggestions.js" JAVASCRIPT;
    "settings.js" JAVASCRIPT;
    "shell.css" CSS;
    "status-bar.js" JAVASCRIPT;
    "style.css" CSS;
    "submit.js" JAVASCRIPT;
    "terminal.js" JAVASCRIPT;
    "text-style.js" JAVASCRIPT;
    "theme.js" JAVASCRIPT;
    "throughput-data.js" JAVASCRIPT;
    "throughput.js" JAVASCRIPT;
    "time-select.js" JAVASCRIPT;
    "usage.js" JAVASCRIPT;
    "wait-estimate.js" JAVASCRIPT;
    "wait-reasons.js" JAVASCRIPT;
    "worker-card.js" JAVASCRIPT;
    "worker-status.js" JAVASCRIPT;
    "workers-view.js" JAVASCRIPT;
};

pub async fn index(headers: HeaderMap) -> Response {
    INDEX.respond(&headers)
}

pub async fn file(Path(name): Path<String>, headers: HeaderMap) -> Result<Response, ApiError> {
    let file = FILES.iter().find(|file| file.name == name);
    let file = file.ok_or_else(|| ApiError::new("not_found", "the page has no such file"))?;
    Ok(file.respond(&headers))
}

impl StaticAsset {
    /// Browsers revalidate their cached copy on every load, so they never mix old and new files after an upgrade.
    fn respond(&self, request_headers: &HeaderMap) -> Response {
        let tag = self.etag();
        let known = request_headers.get(header::IF_NONE_MATCH).and_then(|tags| tags.to_str().ok());
        let is_current = known.is_some_and(|tags| tags.contains(&tag));
        let headers = [
            (header::CONTENT_TYPE, self.media),
            (header::CONTENT_SECURITY_POLICY, CSP_VALUE),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (header::REFERRER_POLICY, "no-referrer"),
            (header::CACHE_CONTROL, "no-cache"),
            (header::ETAG, &tag),
        ];
        match is_current {
            true => (StatusCode::NOT_MODIFIED, headers).into_response(),
            false => (headers, self.text).into_response(),
        }
    }

    /// Returns an ETag derived from the file's content.
    fn etag(&self) -> String {
        let mut hasher = DefaultHasher::new();
        self.text.hash(&mut hasher);
        format!("\"{:016x}\"", hasher.finish())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn every_ui_file_is_served() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/ui");
        let entries = fs::read_dir(folder).expect("the folder");
        let mut names: Vec<_> =
            entries.map(|entry| entry.expect("an entry").file_name().into_string().expect("UTF-8")).collect();
        // Type declarations are only for the type checker.
        names.retain(|name| !name.ends_with(".d.ts"));
        names.sort();
        let mut served: Vec<_> = FILES.iter().chain([&INDEX]).map(|file| file.name.to_owned()).collect();
        served.sort();
        assert_eq!(names, served);
    }

    /// User-provided strings must be inserted as text. A call that parses markup would let a job's name run code.
    #[test]
    fn no_module_parses_markup() {
        for file in FILES {
            for call in ["innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "DOMParser", "eval("] {
                assert!(!file.text.contains(call), "{}: {call}", file.name);
            }
        }
    }

    #[test]
    fn matching_etag_returns_not_modified() {
        let status = |tags: &str| {
            let request_headers = HeaderMap::from_iter([(header::IF_NONE_MATCH, tags.parse().expect("a value"))]);
            INDEX.respond(&request_headers).status()
        };
        assert_eq!(status(&format!("\"0\", {}", INDEX.etag())), StatusCode::NOT_MODIFIED);
        assert_eq!(status("\"0\""), StatusCode::OK);
    }
}
