//! The error codes of the HTTP API (docs/reference/errors.md, Errors).
//!
//! Messages, stored rows and the public Rust API contain a code's name instead of an [`ErrorCode`], because a newer
//! node can send a code that this version does not know.

use std::borrow::Cow;

macro_rules! error_codes {
    ($($variant:ident = ($name:literal, $status:literal),)*) => {
        /// An error code that this version knows.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum ErrorCode {
            $($variant,)*
        }

        impl ErrorCode {
            /// The name and the HTTP status of every code.
            pub const STATUSES: [(&'static str, u16); [$($name),*].len()] = [$(($name, $status)),*];

            /// Returns `None` if this version does not know the name.
            pub fn parse(name: &str) -> Option<Self> {
                match name {
                    $($name => Some(Self::$variant),)*
                    _ => None,
                }
            }

            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }
    };
}

// `scripts/dev/generate` reads these rows to update the table in the manual.
error_codes! {
    NotLeader = ("not_leader", 307),
    Invalid = ("invalid", 400),
    Unauthorized = ("unauthorized", 401),
    Forbidden = ("forbidden", 403),
    NotFound = ("not_found", 404),
    MethodNotAllowed = ("method_not_allowed", 405),
    Conflict = ("conflict", 409),
    StaleLease = ("stale_lease", 409),
    NotClaimed = ("not_claimed", 409),
    Claimed = ("claimed", 409),
    NotCancelable = ("not_cancelable", 409),
    Canceling = ("canceling", 409),
    Finished = ("finished", 409),
    NotFinal = ("not_final", 409),
    KeyExpired = ("key_expired", 409),
    Aborted = ("aborted", 409),
    Gone = ("gone", 410),
    TooLarge = ("too_large", 413),
    UnsupportedMediaType = ("unsupported_media_type", 415),
    TlsRequired = ("tls_required", 426),
    QueueFull = ("queue_full", 429),
    Busy = ("busy", 429),
    Internal = ("internal", 500),
    Drained = ("drained", 503),
    NoLeader = ("no_leader", 503),
    Unavailable = ("unavailable", 503),
    Timeout = ("timeout", 504),
    OutcomeUnknown = ("outcome_unknown", 504),
    NoSpace = ("no_space", 507),
}

/// Compares the code in an error response with a known code.
impl PartialEq<ErrorCode> for Cow<'_, str> {
    fn eq(&self, code: &ErrorCode) -> bool {
        &**self == code.as_str()
    }
}
