//! Explains why a program cannot run when its interpreter is at fault. The kernel's error misleads users in that case,
//! because it appears to refer to the program, which exists.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use nix::unistd::{AccessFlags, access};

use super::super::protocol::{CStringArray, StartRequest};

/// Runs scripts that have no `#!` line.
pub const SH: &str = "/bin/sh";

/// Enough to find the interpreter: the kernel reads 256 bytes of a script, and the name of a program's loader is in its
/// first page.
const HEADER_BYTES: u64 = 4096;

/// Returns the arguments for running the program with `sh`, or `None` if the program is not a plain text file (for
/// example, a binary for another architecture). Like shells, this checks only the first line.
pub fn argv_for_sh(start: &StartRequest, program: &Path) -> Option<CStringArray> {
    let header = read_header(&start.cwd.join(program))?;
    if header.starts_with(b"#!") || first_line(&header).contains(&0) {
        return None;
    }
    let mut argv = CStringArray::default();
    argv.push(&[SH]);
    let path = program.to_str()?;
    // A file in the command's own directory may have a name that looks like an option.
    argv.push(&[if path.starts_with(['-', '+']) { "./" } else { "" }, path]);
    start.argv.iter().skip(1).for_each(|word| argv.push(&[word]));
    Some(argv)
}

/// Describes the problem with the program's interpreter, if the interpreter is why the program cannot run.
pub fn describe_interpreter_error(program: &Path) -> Option<String> {
    let header = read_header(program)?;
    let name = script_interpreter(&header).or_else(|| elf_interpreter(&header))?;
    let (path, fault) = match access(name.as_str(), AccessFlags::X_OK) {
        Ok(()) => return None,
        Err(nix::Error::ENOENT) => (name.escape_default(), "not there"),
        Err(_) => (name.escape_default(), "not executable"),
    };
    let hint = if name.ends_with('\r') { "; the file has Windows line endings: convert it with dos2unix" } else { "" };
    Some(format!("its interpreter {path} is {fault}{hint}"))
}

fn read_header(program: &Path) -> Option<Vec<u8>> {
    if !program.metadata().ok()?.is_file() {
        return None;
    }
    let mut header = Vec::new();
    File::open(program).ok()?.take(HEADER_BYTES).read_to_end(&mut header).ok()?;
    Some(header)
}

fn first_line(text: &[u8]) -> &[u8] {
    text.split(|byte| *byte == b'\n').next().unwrap_or_default()
}

/// Returns a script's interpreter: `/bin/sh` for `#!/bin/sh -e`. Only a space or a tab terminates the name.
fn script_interpreter(header: &[u8]) -> Option<String> {
    let line = String::from_utf8_lossy(first_line(header.strip_prefix(b"#!")?)).into_owned();
    line.trim_start_matches([' ', '\t']).split([' ', '\t']).next().map(str::to_owned).filter(|name| !name.is_empty())
}

/// Returns the dynamic loader of a 64-bit ELF program (the `PT_INTERP` program header). The loader can be missing if
/// the program was built for another C library.
fn elf_interpreter(header: &[u8]) -> Option<String> {
    const PT_INTERP: u64 = 3;
    const ELF_CLASS_64: u8 = 2;
    if !header.starts_with(b"\x7fELF") || header.get(4) != Some(&ELF_CLASS_64) {
        return None;
    }
    let number = |at: usize, bytes: usize| {
        let mut number = [0; 8];
        number[..bytes].copy_from_slice(header.get(at..at.checked_add(bytes)?)?);
        usize::try_from(u64::from_le_bytes(number)).ok()
    };

    // These are `e_phoff`, `e_phentsize` and `e_phnum` in elf(5).
    let table_offset = number(32, 8)?;
    let entry_size = number(54, 2)?;
    let entry_count = number(56, 2)?;
    let mut offsets = (0..entry_count).map_while(|index| table_offset.checked_add(index * entry_size));
    let entry = offsets.find(|at| number(*at, 4) == Some(PT_INTERP as usize))?;

    // These are the entry's `p_offset` and `p_filesz`.
    let start = number(entry.checked_add(8)?, 8)?;
    let length = number(entry.checked_add(32)?, 8)?;
    let name = header.get(start..start.checked_add(length)?)?;
    Some(String::from_utf8_lossy(name).trim_end_matches('\0').to_owned())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn errors_identify_interpreter() {
        let directory = tempfile::tempdir().unwrap();
        let fault = |text: &[u8]| {
            let program = directory.path().join("program");
            fs::write(&program, text).unwrap();
            describe_interpreter_error(&program)
        };

        assert_eq!(fault(b"#!/bin/sh\necho"), None);
        assert_eq!(fault(b"#! /bin/sh -e\necho"), None);
        assert_eq!(fault(b"echo"), None);
        assert_eq!(fault(b"#!\n"), None);

        assert_eq!(fault(b"#!/no/python3 -u\n").as_deref(), Some("its interpreter /no/python3 is not there"));
        assert_eq!(fault(b"#!/etc/passwd\n").as_deref(), Some("its interpreter /etc/passwd is not executable"));
        let windows = fault(b"#!/bin/sh\r\necho\r\n").unwrap();
        assert!(windows.starts_with(r"its interpreter /bin/sh\r is not there; "));
        assert!(windows.contains("dos2unix"));
        assert_eq!(super::describe_interpreter_error(&directory.path().join("none")), None);
    }

    #[test]
    fn program_loader_is_found() {
        let own = read_header(Path::new("/proc/self/exe")).unwrap();
        let loader = elf_interpreter(&own).expect("tests are linked dynamically");
        assert!(loader.starts_with('/'), "{loader}");
        assert!(Path::new(&loader).exists(), "{loader}");
        for cut in 0..own.len().min(1000) {
            elf_interpreter(&own[..cut]);
        }
    }
}
