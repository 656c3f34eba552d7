//! Reads the repository's files for the other checks.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// A Rust source file.
#[derive(Clone)]
pub struct Source {
    /// The path relative to the repository root.
    pub path: String,
    pub text: String,
}

impl Source {
    /// Returns the code without comments and tests. Tests must be in their own file or at the end of a file.
    pub fn production(&self) -> String {
        if self.path.contains("/tests") || self.path.ends_with("tests.rs") {
            return String::new();
        }
        let mut code = String::new();
        let mut lines = self.text.lines().peekable();
        while let Some(line) = lines.next() {
            let declares_module = |next: &&str| next.contains("mod ") && next.ends_with(';');
            if line.trim() == "#[cfg(test)]" && lines.next_if(declares_module).is_none() {
                break;
            }
            if !line.trim_start().starts_with("//") {
                code += line;
                code += "\n";
            }
        }
        code
    }
}

pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Reads a file, given its path relative to the repository root.
pub fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("cannot read {path}: {error}"))
}

/// Returns the Rust files at or below `path`, in order.
///
/// # Panics
/// If there are no such files, because a check of a moved directory would otherwise pass without checking anything.
pub fn sources(path: &str) -> Vec<Source> {
    let mut files = Vec::new();
    collect(&root().join(path), &mut files);
    assert!(!files.is_empty(), "cannot find Rust files in {path}: update the path");
    files.sort_by(|a, b| a.path.cmp(&b.path));
    files
}

/// Returns the directory names of the library crates in `src/`.
pub fn crates() -> Vec<String> {
    let directories = entries(&root().join("src")).filter(|path| path.join("Cargo.toml").exists());
    let mut names: Vec<String> =
        directories.filter_map(|path| Some(path.file_name()?.to_string_lossy().into_owned())).collect();
    assert!(!names.is_empty(), "cannot find crates in src/");
    names.sort();
    names
}

fn collect(path: &Path, files: &mut Vec<Source>) {
    if path.is_dir() {
        entries(path).for_each(|entry| collect(&entry, files));
    } else if path.extension().is_some_and(|extension| extension == "rs") {
        let path = path.strip_prefix(root()).expect("the file is in the repository").to_string_lossy().into_owned();
        files.push(Source { text: read(&path), path });
    }
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory)
        .expect("the directory is readable")
        .map(|entry| entry.expect("the entry is readable").path())
}

#[test]
#[should_panic(expected = "cannot find Rust files")]
fn scan_of_missing_directory_panics() {
    sources("src/missing");
}
