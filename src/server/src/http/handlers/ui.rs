//! The web UI at / and its modules and styles under /ui/, embedded in the binary.

use std::hash::{DefaultHasher, Hash, Hasher};

use axum::{
    extract::Path,
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};
use raftq_types::error_code::ErrorCode;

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
    gzip: &'static [u8],
}

/// The build script lists and compresses the files.
const INDEX: StaticAsset = include!(concat!(env!("OUT_DIR"), "/ui_index.rs"));
static FILES: &[StaticAsset] = include!(concat!(env!("OUT_DIR"), "/ui_files.rs"));

pub async fn index(headers: HeaderMap) -> Response {
    INDEX.respond(&headers)
}

pub async fn file(Path(name): Path<String>, headers: HeaderMap) -> Result<Response, ApiError> {
    let file = FILES.iter().find(|file| file.name == name);
    let file = file.ok_or_else(|| ApiError::new(ErrorCode::NotFound, "the page has no such file"))?;
    Ok(file.respond(&headers))
}

impl StaticAsset {
    /// Browsers revalidate their cached copy on every load, so they never mix old and new files after an upgrade.
    fn respond(&self, request_headers: &HeaderMap) -> Response {
        let is_compressed = accepts_gzip(request_headers);
        let body = if is_compressed { self.gzip } else { self.text.as_bytes() };
        let tag = etag(body);
        let known = request_headers.get(header::IF_NONE_MATCH).and_then(|tags| tags.to_str().ok());
        let is_current = known.is_some_and(|tags| tags.contains(&tag));

        let headers = [
            (header::CONTENT_TYPE, self.media),
            (header::CONTENT_SECURITY_POLICY, CSP_VALUE),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (header::REFERRER_POLICY, "no-referrer"),
            (header::CACHE_CONTROL, "no-cache"),
            (header::ETAG, &tag),
            (header::VARY, "accept-encoding"),
        ];
        if is_current {
            (StatusCode::NOT_MODIFIED, headers).into_response()
        } else if is_compressed {
            (headers, [(header::CONTENT_ENCODING, "gzip")], body).into_response()
        } else {
            (headers, body).into_response()
        }
    }
}

/// Returns whether `Accept-Encoding` lists gzip without a weight of 0.
fn accepts_gzip(request_headers: &HeaderMap) -> bool {
    let lists = request_headers.get_all(header::ACCEPT_ENCODING).iter().filter_map(|list| list.to_str().ok());
    lists.flat_map(|list| list.split(',')).any(|coding| {
        let (name, parameter) = coding.split_once(';').unwrap_or((coding, ""));
        let weight = parameter.trim().strip_prefix("q=").and_then(|weight| weight.parse::<f32>().ok());
        name.trim().eq_ignore_ascii_case("gzip") && weight.is_none_or(|weight| weight > 0.0)
    })
}

fn etag(body: &[u8]) -> String {
    let mut hasher = DefaultHasher::new();
    body.hash(&mut hasher);
    format!("\"{:016x}\"", hasher.finish())
}

#[cfg(test)]
mod tests {
    use std::{fs, io, path::PathBuf};

    use super::*;

    fn files_below(path: PathBuf) -> Vec<PathBuf> {
        if path.is_file() {
            return vec![path];
        }
        fs::read_dir(path).unwrap().flat_map(|entry| files_below(entry.unwrap().path())).collect()
    }

    #[test]
    fn every_ui_file_is_served() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/ui");
        let paths = files_below(folder.into());
        let mut names: Vec<_> = paths.iter().map(|path| path.strip_prefix(folder).unwrap().to_str().unwrap()).collect();
        // Type declarations are only for the type checker.
        names.retain(|name| !name.ends_with(".d.ts"));
        names.sort_unstable();

        let mut served: Vec<_> = FILES.iter().chain([&INDEX]).map(|file| file.name).collect();
        served.sort_unstable();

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

    #[tokio::test]
    async fn respond_compresses_only_for_clients_that_accept_gzip() {
        for (accepted, is_compressed) in [("br, GZip;q=0.5", true), ("gzip;q=0", false), ("br", false)] {
            let response = INDEX.respond(&HeaderMap::from_iter([(header::ACCEPT_ENCODING, accepted.parse().unwrap())]));
            assert_eq!(response.headers().contains_key(header::CONTENT_ENCODING), is_compressed, "{accepted}");
            assert_eq!(response.headers()[header::CONTENT_TYPE], INDEX.media);
            let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
            let text = if is_compressed {
                io::read_to_string(flate2::read::GzDecoder::new(&*body))
            } else {
                io::read_to_string(&*body)
            };
            assert_eq!(text.unwrap(), INDEX.text);
        }
    }

    #[test]
    fn matching_etag_returns_not_modified() {
        let status = |tags: &str| {
            let request_headers = HeaderMap::from_iter([(header::IF_NONE_MATCH, tags.parse().unwrap())]);
            INDEX.respond(&request_headers).status()
        };
        assert_eq!(status(&format!("\"0\", {}", etag(INDEX.text.as_bytes()))), StatusCode::NOT_MODIFIED);
        assert_eq!(status("\"0\""), StatusCode::OK);
    }
}
