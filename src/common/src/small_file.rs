//! Reads files that must be small, such as tokens and certificates, without trusting that they are.
//!
//! A user can specify an endless file, such as `/dev/zero` or a pipe, on which [`std::fs::read`] would run out of
//! memory.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

/// Many times the size of a system's bundle of CA certificates.
const BYTES_MAX: u64 = 8 << 20;

pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    read_at_most(File::open(path)?, BYTES_MAX)
}

pub fn read_to_string(path: &Path) -> io::Result<String> {
    String::from_utf8(read(path)?).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// Reads until EOF. `limit` must be a multiple of 1 MiB.
///
/// # Errors
/// [`io::ErrorKind::FileTooLarge`] as soon as there are more than `limit` bytes.
pub fn read_at_most(reader: impl Read, limit: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    reader.take(limit + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > limit {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("it is larger than {} MiB", limit >> 20)));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_beyond_the_limit_fails() {
        let error = read(Path::new("/dev/zero")).expect_err("it is endless");
        assert_eq!(error.kind(), io::ErrorKind::FileTooLarge);
        let exact = read_at_most(io::repeat(0).take(1 << 20), 1 << 20).expect("it fits");
        assert_eq!(exact.len(), 1 << 20);
    }
}
