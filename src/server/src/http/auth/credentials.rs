//! Reads a request's token from `authorization`, or from the cookie set by the web UI's login.

use axum::http::{HeaderMap, Method, header};
use raftq_common::token::{NoSecret, Secret};
use raftq_types::access::job_credential::JobLease;

/// The cookie name or name prefix. The cluster ID can follow, because browsers do not separate cookies by port and one
/// machine can host two clusters.
const COOKIE: &str = "raftq-token";
/// This cookie name prefix makes the browser accept the cookie only over TLS and only from this host.
const SECURE_COOKIE_PREFIX: &str = "__Host-";
const SCHEME: &str = "bearer ";

/// The credentials that a request presents.
#[derive(Clone, Debug, Default)]
pub enum Credentials {
    #[default]
    None,
    Token(Box<Secret>),
    /// A value that is not a well-formed token.
    Malformed(NoSecret),
}

impl Credentials {
    /// Reads the token from this cluster's cookie. For writes, the cookie is ignored if the browser reports that the
    /// request is not same-origin.
    pub fn from_cookies(method: &Method, headers: &HeaderMap, cluster: &str) -> Self {
        let cookies =
            headers.get_all(header::COOKIE).iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b';'));
        let tokens = cookies.filter_map(|cookie| parse_cookie(cookie.trim_ascii(), cluster));
        let Some((_, token)) = tokens.max_by_key(|(is_own, _)| *is_own) else { return Self::None };

        let site = headers.get("sec-fetch-site").filter(|_| method != Method::GET);
        if site.is_some_and(|site| site != "same-origin") {
            return Self::None;
        }
        parse(token)
    }

    /// Parses the value of `authorization`. Schemes other than `Bearer` are assumed to be for a proxy in front of this
    /// node.
    pub fn from_header(value: &[u8]) -> Self {
        let scheme = value.get(..SCHEME.len()).filter(|scheme| scheme.eq_ignore_ascii_case(SCHEME.as_bytes()));
        match scheme {
            Some(scheme) => parse(&value[scheme.len()..]),
            None => Self::None,
        }
    }

    /// Returns the lease that a job's credential names, with that credential.
    pub fn of_job(&self) -> Option<(JobLease, &Secret)> {
        let secret = self.secret()?;
        Some((JobLease::from_token_id(secret.id())?, secret))
    }

    pub fn secret(&self) -> Option<&Secret> {
        match self {
            Self::Token(secret) => Some(secret),
            Self::None | Self::Malformed(_) => None,
        }
    }
}

/// The name of the cookie that a cluster gives to a browser.
pub fn cookie_name(cluster: &str, is_secure: bool) -> String {
    format!("{}{COOKIE}-{cluster}", if is_secure { SECURE_COOKIE_PREFIX } else { "" })
}

/// Returns whether the cookie name includes this cluster's ID, and the token.
fn parse_cookie<'c>(cookie: &'c [u8], cluster: &str) -> Option<(bool, &'c [u8])> {
    let cookie =
        cookie.strip_prefix(SECURE_COOKIE_PREFIX.as_bytes()).unwrap_or(cookie).strip_prefix(COOKIE.as_bytes())?;
    let own = cookie.strip_prefix(b"-").and_then(|rest| rest.strip_prefix(cluster.as_bytes()));
    Some((own.is_some(), own.unwrap_or(cookie).strip_prefix(b"=")?))
}

fn parse(text: &[u8]) -> Credentials {
    let text = std::str::from_utf8(text).map_err(|_| NoSecret::Other);
    match text.and_then(Secret::parse) {
        Ok(secret) => Credentials::Token(Box::new(secret)),
        Err(problem) => Credentials::Malformed(problem),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_read_from_either_source() {
        let secret = Secret::draw();
        let token = secret.reveal();
        for (value, found) in [("Bearer ", true), ("bearer  ", true), ("Basic ", false)] {
            let credentials = Credentials::from_header(format!("{value}{token} ").as_bytes());
            assert_eq!(credentials.secret().is_some(), found, "{value}");
        }

        let other = Secret::draw();
        let other = other.reveal();
        for (cookies, found) in [
            (format!("a=b; {COOKIE}={token}; c=d"), true),
            (format!("{COOKIE}-c1={token}"), true),
            (format!("{COOKIE}={other}; __Host-{COOKIE}-c1={token}; {COOKIE}-c2={other}"), true),
            (format!("{COOKIE}-c2={token}"), false),
            (format!("other-{COOKIE}={token}"), false),
        ] {
            let headers = HeaderMap::from_iter([(header::COOKIE, cookies.parse().unwrap())]);
            let shown = Credentials::from_cookies(&Method::GET, &headers, "c1");
            assert_eq!(shown.secret() == Some(&secret), found, "{cookies}");
        }
    }

    #[test]
    fn cookie_is_ignored_for_cross_origin_write() {
        let secret = Secret::draw();
        for (site, method, counts) in [
            ("same-origin", Method::POST, true),
            ("same-site", Method::POST, false),
            ("cross-site", Method::DELETE, false),
            ("none", Method::GET, true),
        ] {
            let cookie = format!("{COOKIE}={}", secret.reveal()).parse().unwrap();
            let site = ("sec-fetch-site".parse().unwrap(), site.parse().unwrap());
            let headers = HeaderMap::from_iter([(header::COOKIE, cookie), site.clone()]);
            let shown = Credentials::from_cookies(&method, &headers, "c1");
            assert_eq!(shown.secret().is_some(), counts, "{method} {site:?}");
        }
    }
}
