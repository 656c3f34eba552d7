//! Where a node listens.

use std::{ffi::OsString, fmt, os::unix::ffi::OsStringExt, path::PathBuf, sync::Arc};

const UNIX: &str = "unix:";
/// A path can't be the host of a URI, so its bytes are written in hexadecimal.
const ENCODED: &str = "unix-";

/// `host:port` of a node's API address, or the path of the socket in its data directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Authority(Arc<str>);

impl Authority {
    /// Parses `host:port`, `http://host:port` or `https://host:port`, with or without a path, and `unix:PATH`.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        if let Some(path) = text.strip_prefix(UNIX) {
            return (!path.is_empty()).then(|| Self(format!("{ENCODED}{}:1", encode(path)).into()));
        }
        let rest = ["http://", "https://"].iter().find_map(|scheme| text.strip_prefix(scheme)).unwrap_or(text);
        let rest = rest.split('/').next()?;
        let (host, port) = rest.rsplit_once(':')?;
        let port: u16 = port.parse().ok()?;
        let plain = !host.is_empty() && !host.contains(|c: char| c.is_whitespace() || c == '@');
        (plain && port > 0).then(|| Self(Arc::from(rest)))
    }

    /// Returns the authority as it appears in a URI.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether this is a socket on this machine.
    pub fn is_socket(&self) -> bool {
        self.0.starts_with(ENCODED)
    }
}

/// Returns the socket path if the host of a URI encodes one.
pub fn socket_path(host: &str) -> Option<PathBuf> {
    let digits = host.strip_prefix(ENCODED)?.as_bytes();
    let digit = |byte: u8| char::from(byte).to_digit(16).and_then(|digit| u8::try_from(digit).ok());
    let bytes: Option<Vec<u8>> =
        digits.chunks(2).map(|pair| Some(digit(pair[0])? << 4 | digit(*pair.get(1)?)?)).collect();
    Some(OsString::from_vec(bytes?).into())
}

fn encode(path: &str) -> String {
    path.bytes().map(|byte| format!("{byte:02x}")).collect()
}

impl fmt::Display for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.split(':').next().and_then(socket_path) {
            Some(path) => write!(f, "{UNIX}{}", path.display()),
            None => f.write_str(&self.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn socket_is_encoded_as_host_and_displayed_as_path() {
        let socket = Authority::parse("unix:/var/lib/raftq/admin.sock").unwrap();
        assert_eq!(socket.to_string(), "unix:/var/lib/raftq/admin.sock");
        assert!(socket.is_socket());
        assert!(
            !Authority::parse("unix-host:1").is_some_and(|host| host.is_socket() && host.to_string() != "unix-host:1")
        );
        let host = socket.as_str().strip_suffix(":1").unwrap();
        assert_eq!(socket_path(host), Some("/var/lib/raftq/admin.sock".into()));
        assert_eq!(socket_path("localhost"), None);
    }
}
