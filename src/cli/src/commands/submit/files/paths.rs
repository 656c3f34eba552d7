//! Gives each file one spelling, so that a reader and a writer agree on it even if it does not exist yet.

use std::{
    collections::HashMap,
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

/// Text that shows that a path was meant to be expanded.
const PATTERNS: [&str; 6] = ["*", "?", "$", "{", "%j", "%a"];
const NOT_EXPANDED: &str = "a path takes only a table's placeholders, so name each file, or their directory";
/// Their files belong to the machine, so neither its upgrade nor a submission from another machine repeats any work.
const SYSTEM_DIRECTORIES: [&str; 6] = ["/bin", "/sbin", "/usr/bin", "/usr/sbin", "/dev", "/proc"];
/// Unlike the rest of `/dev`, this is scratch space for users.
const SHARED_MEMORY: &str = "/dev/shm";

pub struct Paths {
    /// The submitting directory.
    root: PathBuf,
    /// The resolved form of each directory so far.
    directories: HashMap<PathBuf, PathBuf>,
}

impl Default for Paths {
    fn default() -> Self {
        Self { root: std::env::current_dir().unwrap_or_default(), directories: HashMap::new() }
    }
}

impl Paths {
    /// Returns an absolute path without links in its directories. `path` is relative to the command's `directory`.
    pub fn resolve(&mut self, directory: Option<&str>, path: &str) -> Arc<str> {
        let path = self.root.join(directory.unwrap_or_default()).join(path);
        self.resolve_parent(&path).to_string_lossy().into()
    }

    /// Like [`Self::resolve`], but returns `None` for a file of the operating system.
    pub fn resolve_user_file(&mut self, directory: Option<&str>, path: &str) -> Option<Arc<str>> {
        let resolved = self.resolve(directory, path);
        let is_below = |parent: &str| Path::new(&*resolved).starts_with(parent);
        let is_user_file = is_below(SHARED_MEMORY) || !SYSTEM_DIRECTORIES.into_iter().any(is_below);
        is_user_file.then_some(resolved)
    }

    /// Returns the path for a message.
    pub fn show<'p>(&self, path: &'p str) -> &'p str {
        let relative = Path::new(path).strip_prefix(&self.root).ok().and_then(Path::to_str);
        relative.filter(|relative| !relative.is_empty()).unwrap_or(path)
    }

    /// Fails if an output could seem to be missing forever.
    pub fn output_exists(&self, path: &str) -> Result<bool, String> {
        let name = self.show(path);
        let file = Path::new(path);
        let cause = match file.try_exists() {
            Ok(true) => return Ok(true),
            Err(error) => error.to_string(),
            Ok(false) if is_pattern(name) => format!("{NOT_EXPANDED}; for a log, use `--stdout FILE`"),
            Ok(false) if file.starts_with(&self.root) || file.parent().is_some_and(Path::is_dir) => return Ok(false),
            Ok(false) => {
                "its directory does not exist on this machine; create it, or submit where it exists".to_owned()
            }
        };
        Err(format!("cannot check the output {name}: {cause}"))
    }

    /// A link to a file keeps its name, so that pointing it at a copy changes nothing.
    fn resolve_parent(&mut self, path: &Path) -> PathBuf {
        let Some(parent) = path.parent() else { return path.to_owned() };
        let mut resolved = self.resolve_directory(parent);
        match path.file_name() {
            Some(name) => resolved.push(name),
            None => drop(resolved.pop()),
        }
        resolved
    }

    fn resolve_directory(&mut self, directory: &Path) -> PathBuf {
        if let Some(resolved) = self.directories.get(directory) {
            return resolved.clone();
        }
        let resolved = directory.canonicalize().unwrap_or_else(|_| self.resolve_parent(directory));
        self.directories.insert(directory.to_owned(), resolved.clone());
        resolved
    }
}

pub fn input_error(name: &str, error: &io::Error) -> String {
    let hint = match error.kind() {
        io::ErrorKind::NotFound if is_pattern(name) => format!("; {NOT_EXPANDED}"),
        io::ErrorKind::NotFound => {
            "; if a job writes it, declare it as that job's output, and depend on that job".to_owned()
        }
        _ => String::new(),
    };
    format!("cannot check the input {name}: {error}{hint}")
}

fn is_pattern(path: &str) -> bool {
    path.starts_with("~/") || PATTERNS.iter().any(|pattern| path.contains(pattern))
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink};

    use super::*;

    #[test]
    fn resolve_missing_file_in_any_spelling_yields_one_path() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().canonicalize().unwrap();
        fs::create_dir(root.join("data")).unwrap();
        symlink("data", root.join("link")).unwrap();
        let mut paths = Paths { root, directories: HashMap::new() };

        for (directory, path) in [(None, "./data/new/a"), (Some("link"), "new/a/"), (Some("gone"), "../data/new/./a")] {
            let resolved = paths.resolve(directory, path);
            assert_eq!(paths.show(&resolved), "data/new/a", "{path}");
        }
    }

    #[test]
    fn resolve_user_file_omits_only_system_files() {
        let mut paths = Paths::default();

        assert!(paths.resolve_user_file(None, "/usr/local/bin/fit").is_some());
        assert!(paths.resolve_user_file(Some("/dev/shm/project"), "fit.py").is_some());
        assert_eq!(paths.resolve_user_file(None, "/bin/sh"), None);
        assert_eq!(paths.resolve_user_file(None, "/dev/stdin"), None);
    }
}
