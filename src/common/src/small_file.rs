//! Reads and replaces files that must be small, such as tokens and certificates, without trusting that they are.
//!
//! A user can specify an endless file, such as `/dev/zero` or a pipe, on which [`std::fs::read`] would run out of
//! memory.

use std::{
    fs::{File, Permissions},
    io::{self, Read, Write},
    os::unix::fs::PermissionsExt,
    path::Path,
};

use tempfile::NamedTempFile;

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
    encoding::decode_text(&read(path)?).map_err(|message| io::Error::new(io::ErrorKind::InvalidData, message))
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
pub fn replace(path: &Path, content: impl AsRef<[u8]>, mode: u32) -> io::Result<()> {
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let mut temporary = NamedTempFile::new_in(directory)?;
    temporary.write_all(content.as_ref())?;
    temporary.as_file().set_permissions(Permissions::from_mode(mode))?;
    temporary.as_file().sync_all()?;

    temporary.persist(path)?;
    File::open(directory)?.sync_all()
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
    fn replace_sets_content_and_mode_and_leaves_no_other_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("ca.pem");
        replace(&path, "a longer text", PRIVATE_MODE).unwrap();

        replace(&path, b"new", PUBLIC_MODE).unwrap();

        assert_eq!(read(&path).unwrap(), b"new");
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, PUBLIC_MODE);
        assert_eq!(directory.path().read_dir().unwrap().count(), 1);
    }

    #[test]
    fn read_beyond_the_limit_fails() {
        let error = read(Path::new("/dev/zero")).expect_err("it is endless");
        assert_eq!(error.kind(), io::ErrorKind::FileTooLarge);
        let exact = read_at_most(io::repeat(0).take(1 << 20), 1 << 20).expect("it fits");
        assert_eq!(exact.len(), 1 << 20);
    }
}
