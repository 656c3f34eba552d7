//! Reads the text files in `/proc` and in the cgroup file system.
//!
//! These files are not always valid UTF-8. The kernel truncates a process name to 15 bytes, even in the middle of a
//! character, and mount points and environment variables can contain any bytes. `fs::read_to_string` would reject the
//! whole file, and the caller would conclude that the process has exited.

use std::{fs, io, path::Path};

/// Reads a file and replaces invalid UTF-8 with U+FFFD.
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    let text = String::from_utf8(fs::read(path)?);
    Ok(text.unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned()))
}
