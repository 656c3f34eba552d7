//! Reads the repository's files for the other checks.

use std::{
    fs,
    iter::Peekable,
    path::{Path, PathBuf},
    str::Lines,
};

/// A Rust source file.
#[derive(Clone)]
pub struct Source {
    /// The path relative to the repository root.
    pub path: String,
    pub text: String,
}

impl Source {
    /// Returns the code without comments and tests. Items under `#[cfg(test)]` can be anywhere in the file.
    pub fn production(&self) -> String {
        if self.path.contains("/tests") || self.path.ends_with("tests.rs") {
            return String::new();
        }
        let mut code = String::new();
        let mut lines = self.text.lines().peekable();
        while let Some(line) = lines.next() {
            if line.trim() == "#[cfg(test)]" {
                skip_item(&mut lines, indentation(line));
            } else if !line.trim_start().starts_with("//") {
                code += line;
                code += "\n";
            }
        }
        code
    }
}

/// Skips one item with its attributes. rustfmt's indentation shows where the item ends, whereas counting brackets would
/// require recognizing every kind of string.
fn skip_item(lines: &mut Peekable<Lines<'_>>, margin: usize) {
    while lines.next_if(|line| is_attribute_or_comment(line)).is_some() {}
    lines.next();
    while lines.next_if(|line| continues_item(line, margin)).is_some() {}
}

fn is_attribute_or_comment(line: &str) -> bool {
    let text = line.trim_start();
    text.starts_with("#[") || text.starts_with("//")
}

fn continues_item(line: &str, margin: usize) -> bool {
    let text = line.trim_start();
    let is_delimiter = text.starts_with([')', ']', '{', '}']) || text == "where";
    text.is_empty() || indentation(line) > margin || (indentation(line) == margin && is_delimiter)
}

fn indentation(line: &str) -> usize {
    line.len() - line.trim_start().len()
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

#[test]
fn production_code_after_test_items_is_read() {
    let lines = [
        "#[cfg(test)]",
        "use crate::a;",
        "use crate::b;",
        "impl C {",
        "    #[cfg(test)]",
        "    #[inline]",
        "    fn d(",
        "        e: u8,",
        "    ) {",
        "    }",
        "}",
        "#[cfg(test)]",
        "mod tests {",
        "    use crate::f;",
        "",
        "}",
        "use crate::g;",
    ];

    let file = Source { path: "src/example/src/lib.rs".to_owned(), text: lines.join("\n") };
    assert_eq!(file.production(), "use crate::b;\nimpl C {\n}\nuse crate::g;\n");
}
