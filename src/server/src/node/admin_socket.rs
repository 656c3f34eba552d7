//! Creates the admin socket in the data directory ([`http::ADMIN_SOCKET`]).

use std::{fs::File, io, os::fd::AsRawFd, path::Path};

use tokio::net::UnixListener;

use crate::http;

/// Returns `None` if the socket cannot be created, for example on a file system without socket support. The node works
/// without the socket.
pub fn open(data_dir: &Path) -> Option<UnixListener> {
    match bind(data_dir) {
        Ok(listener) => Some(listener),
        Err(error) => {
            tracing::warn!(%error, "cannot open the admin socket; creating tokens requires an admin token");
            None
        }
    }
}

/// The socket is private like the data directory, because the process's umask denies access to other users.
fn bind(data_dir: &Path) -> io::Result<UnixListener> {
    let directory = File::open(data_dir)?;
    // The address of a socket has at most 107 bytes, but a data directory may have any length.
    let short = Path::new("/proc/self/fd").join(directory.as_raw_fd().to_string()).join(http::ADMIN_SOCKET);
    match std::fs::remove_file(&short) {
        // This process holds the directory lock, so the socket was left by a process that has exited.
        Ok(()) => {}
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    UnixListener::bind(short)
}
