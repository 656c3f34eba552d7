//! Reads and replaces files that must be small, such as tokens and certificates, without trusting that they are.
//!
//! A user can specify an endless file, such as `/dev/zero` or a pipe, on which [`std::fs::read`] would run out of
//! memory.

use std::{
    fs::{self, File, Permissions},
    io::{self, Read, Write},
    os::unix::fs::{OpenOptionsExt, PermissionsExt},
    path::Path,
};

use crate::encoding;

/// Many times the size of a system's bundle of CA certificates.
const BYTES_MAX: u64 = 8 << 20;

pub const PRIVATE_MODE: u32 = 0o600;
pub const PUBLIC_MODE: u32 = 0o644;

pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    read_at_most(File::open(path)?, BYTES_MAX)
}

/// Reads a text file. Accepts a byte order mark and UTF-16, which Windows editors and PowerShell write.
pub fn read_to_string(path: &Path) -> io::Result<String> {
    let bytes = read(path)?;
    let text = encoding::decode_with_bom(&bytes);
    match encoding::utf8_error_message(&text) {
        Some(message) => Err(io::Error::new(io::ErrorKind::InvalidData, message)),
        None => Ok(String::from_utf8_lossy(&text).into_owned()),
    }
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

/// Replaces a file atomically and durably. The file gets exactly this mode, regardless of the umask.
pub fn replace(path: &Path, text: &str, mode: u32) -> io::Result<()> {
    // The random name keeps concurrent writers apart.
    let temporary = path.with_extension(format!("{:016x}.new", rand::random::<u64>()));
    let mut file = File::options().write(true).create_new(true).mode(PRIVATE_MODE).open(&temporary)?;
    let mut write = || {
        file.write_all(text.as_bytes())?;
        file.set_permissions(Permissions::from_mode(mode))?;
        file.sync_all()?;
        fs::rename(&temporary, path)
    };
    write().inspect_err(|_| drop(fs::remove_file(&temporary)))?;
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    File::open(directory.unwrap_or(Path::new(".")))?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write_and_read(bytes: &[u8]) -> io::Result<String> {
        let directory = tempfile::tempdir()?;
        let path = directory.path().join("token");
        std::fs::write(&path, bytes)?;
        read_to_string(&path)
    }

    #[test]
    fn read_text_with_byte_order_mark_decodes_it() {
        let marked = "\u{feff}raftq_abc\r\n";
        let little_endian: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big_endian: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in [marked.as_bytes(), &little_endian, &big_endian] {
            assert_eq!(write_and_read(bytes).unwrap(), "raftq_abc\r\n");
        }
    }

    #[test]
    fn read_text_in_unknown_encoding_fails_with_hint() {
        let error = write_and_read(b"caf\xe9").expect_err("Latin-1 is not supported");
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        assert!(error.to_string().contains("save the text as UTF-8"), "{error}");
    }

    #[test]
    fn read_beyond_the_limit_fails() {
        let error = read(Path::new("/dev/zero")).expect_err("it is endless");
        assert_eq!(error.kind(), io::ErrorKind::FileTooLarge);
        let exact = read_at_most(io::repeat(0).take(1 << 20), 1 << 20).expect("it fits");
        assert_eq!(exact.len(), 1 << 20);
    }
}
