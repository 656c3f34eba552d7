//! The web UI at / and its modules and styles under /ui/, embedded in the binary.

use std::hash::{DefaultHasher, Hash, Hasher};

use axum::{
    extract::Path,
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};

use crate::http::error::ApiError;

/// The page may load files from this node and send requests to it, and nothing else. The hash allows the only inline
/// script, which adds a missing slash after a proxy's path prefix.
const CSP_VALUE: &str = "default-src 'none'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                         script-src 'self' 'sha256-oTUxJ631VoPjmbro6EgQ7OK1u0TpORLV+CeCcX/xVz0='; \
                         base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

struct StaticAsset {
    name: &'static str,
    media: &'static str,
    text: &'static str,
}

const INDEX: StaticAsset =
    StaticAsset { name: "index.html", media: "text/html; charset=utf-8", text: include_str!("../../../ui/index.html") };
/// The build script lists the files.
static FILES: &[StaticAsset] = include!(concat!(env!("OUT_DIR"), "/ui_files.rs"));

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
