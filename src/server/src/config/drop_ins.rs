//! Drop-in files that override a node's configuration: `node.toml.d/*.toml` next to `node.toml`, applied in name order.
//! As in systemd, the extension can also be `.conf`.

use std::{
    io,
    path::{Path, PathBuf},
};

use super::{ConfigError, Overrides};

/// The file extensions of drop-ins.
const EXTENSIONS: [&str; 2] = ["toml", "conf"];
/// Suffixes of backup and disabled files, which are ignored without a warning.
const IGNORED_SUFFIXES: [&str; 9] = ["~", ".bak", ".old", ".orig", ".save", ".swp", ".disabled", ".off", ".md"];

/// The merged drop-ins of a file.
pub(super) struct DropIns {
    pub overrides: Overrides,
    /// The drop-in whose `feature_level_max` applies.
    pub pin_file: Option<PathBuf>,
    /// One warning for each file that has no effect.
    pub warnings: Vec<String>,
}

/// Reads the drop-ins for the file at `path`. Later drop-ins take precedence.
pub(super) fn read(path: &Path) -> Result<DropIns, ConfigError> {
    let mut directory = path.as_os_str().to_owned();
    directory.push(".d");

    let mut overrides = Overrides::default();
    let mut pin_file = None;
    let (files, others) = files(Path::new(&directory))?;
    for path in files {
        let bytes = std::fs::read(&path).map_err(|error| read_error(&path, &error))?;
        let mut file = Overrides::read(&path, &bytes)?;
        if file.member.take().is_some_and(|members| !members.is_empty()) {
            return Err(ConfigError::DropInMembers { path });
        }
        if file.feature_level_max.is_some() {
            pin_file = Some(path);
        }
        overrides = file.or(overrides);
    }

    let ignored = |path: PathBuf| {
        format!("{} has no effect: only files whose names end with .toml or .conf are read", path.display())
    };
    let warnings = others.into_iter().filter(|path| !is_ignored(path)).map(ignored).collect();
    Ok(DropIns { overrides, pin_file, warnings })
}

/// The drop-ins in their order, and the other files.
fn files(directory: &Path) -> Result<(Vec<PathBuf>, Vec<PathBuf>), ConfigError> {
    let entries = match std::fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok((Vec::new(), Vec::new())),
        entries => entries.and_then(Iterator::collect::<io::Result<Vec<_>>>),
    };
    let entries = entries.map_err(|error| read_error(directory, &error))?;
    let mut files: Vec<PathBuf> = entries.iter().map(std::fs::DirEntry::path).collect();
    files.sort();
    Ok(files
        .into_iter()
        .partition(|path| EXTENSIONS.iter().any(|end| path.extension().is_some_and(|found| found == *end))))
}

fn is_ignored(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name.starts_with(['.', '#']) || name.contains(".dpkg-") || IGNORED_SUFFIXES.iter().any(|end| name.ends_with(end))
}

fn read_error(path: &Path, error: &io::Error) -> ConfigError {
    ConfigError::DropIn { path: path.to_owned(), error: error.kind().to_string() }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::config::Config;

    #[test]
    fn drop_ins_override_file_but_not_variables() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("node.toml");
        let main =
            "id = 1\ndata_dir = \"d\"\napi = \"a:1\"\npeer = \"a:2\"\nshell = \"/bin/sh\"\n[raft]\nprofile = \"wan\"\n";
        fs::write(&path, main).unwrap();
        let load = |typed: Overrides| Config::load(&path, typed);
        assert_eq!(load(Overrides::default()).expect("there need be none").feature_level_max, None);

        let drop_ins = directory.path().join("node.toml.d");
        fs::create_dir(&drop_ins).unwrap();
        let write = |name: &str, text: &str| fs::write(drop_ins.join(name), text).unwrap();
        write("10.toml", "feature_level_max = 2\nshell = \"/bin/dash\"\n[raft]\nheartbeat_ms = 300\n");
        write("20.toml", "feature_level_max = 16\n");
        write("25.conf", "[commands]\nuser = \"nobody\"\n");
        for ignored_name in ["30.toml~", ".40.toml.swp", "50.toml.dpkg-old"] {
            write(ignored_name, "nonsense");
        }

        let config = load(Overrides::default()).unwrap();
        assert_eq!(config.feature_level_max.map(|level| level.0), Some(16));
        assert_eq!(config.shell, crate::config::Shell::Path("/bin/dash".into()));
        assert_eq!(config.timing.heartbeat_ms, 300);
        assert_eq!(config.timing.election_min_ms, 1_000);
        assert_eq!(config.commands.user.as_deref(), Some("nobody"));
        assert_eq!(config.without_effect.len(), 0);

        write("60.toml.txt", "nonsense");
        let warnings = load(Overrides::default()).unwrap().without_effect;
        assert_eq!(warnings.len(), 1, "{warnings:?}");
        assert!(warnings[0].contains("60.toml.txt has no effect"), "{warnings:?}");

        let variable = Overrides { feature_level_max: Some(17), ..Overrides::default() };
        assert_eq!(load(variable).unwrap().feature_level_max.map(|level| level.0), Some(17));

        let refused = || load(Overrides::default()).expect_err("refused").to_string();
        write("20.toml", "\nfeature_level = 3\n");
        assert!(refused().contains("20.toml, line 2: unknown field `feature_level`"), "{}", refused());
        write("20.toml", "[[member]]\nid = 1\napi = \"a:1\"\npeer = \"a:2\"\n");
        assert!(refused().contains("20.toml has [[member]] entries"), "{}", refused());
    }

    #[test]
    fn pin_below_the_oldest_served_level_is_rejected_with_its_source() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("node.toml");
        fs::write(&path, "id = 1\ndata_dir = \"d\"\napi = \"a:1\"\npeer = \"a:2\"\nfeature_level_max = 12\n").unwrap();
        let load = |feature_level_max| Config::load(&path, Overrides { feature_level_max, ..Overrides::default() });
        let assert_rejected = |flag, expected: &str| {
            let message = load(flag).expect_err("the pin is too low").to_string();
            assert!(message.contains(expected), "{message}");
            assert!(message.contains("remove the pin or raise it to 16"), "{message}");
        };

        assert_rejected(None, &format!("at 12 (feature_level_max in {})", path.display()));

        let drop_in = directory.path().join("node.toml.d/pin.toml");
        fs::create_dir(drop_in.parent().unwrap()).unwrap();
        fs::write(&drop_in, "feature_level_max = 15\n").unwrap();
        assert_rejected(None, &format!("at 15 (feature_level_max in {})", drop_in.display()));

        assert_rejected(Some(0), "at 0 (--feature-level-max or RAFTQ_FEATURE_LEVEL_MAX)");
        load(Some(16)).expect("an overridden pin has no effect");
    }
}
