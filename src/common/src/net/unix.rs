//! Connects to a socket on this machine.

use std::{fs::File, io, os::fd::AsRawFd, path::Path};

use tokio::net::UnixStream;

/// The maximum path length in a socket address. The path of a data directory can be longer.
const PATH_BYTES_MAX: usize = 107;

/// Connects to the socket at this path, however long it is.
pub async fn connect_to_socket(path: &Path) -> io::Result<UnixStream> {
    let (Some(directory), Some(name)) = (path.parent(), path.file_name()) else {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "the path is not a socket"));
    };
    if path.as_os_str().len() <= PATH_BYTES_MAX {
        return UnixStream::connect(path).await;
    }
    let directory = File::open(directory)?;
    let short = Path::new("/proc/self/fd").join(directory.as_raw_fd().to_string()).join(name);
    let connected = UnixStream::connect(short).await;
    // The short path is valid only while the directory is open.
    drop(directory);
    connected
}

#[cfg(test)]
mod tests {
    use tokio::net::UnixListener;

    use super::*;

    #[tokio::test]
    async fn connect_succeeds_with_long_socket_path() {
        let root = tempfile::TempDir::new().unwrap();
        for length in [1, 200] {
            let directory = root.path().join("d".repeat(length));
            std::fs::create_dir(&directory).unwrap();
            let opened = File::open(&directory).expect("the directory exists");
            let short = Path::new("/proc/self/fd").join(opened.as_raw_fd().to_string()).join("s");
            let _listener = UnixListener::bind(short).unwrap();

            connect_to_socket(&directory.join("s")).await.unwrap();
            assert!(connect_to_socket(&directory.join("none")).await.is_err());
        }
    }
}
