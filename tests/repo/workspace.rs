//! Checks the manifests for properties that a workspace build cannot verify, because Cargo unifies the features and compiles
//! the dependencies of all crates together.

use std::collections::BTreeSet;

use crate::source::{crates, read, root};

/// A second binary would make `cargo install --git` fail with "multiple packages with binaries found".
#[test]
fn workspace_has_one_binary() {
    assert_eq!(read("Cargo.toml").matches("[[bin]]").count(), 1);
    assert!(!root().join("src/bin").exists(), "Cargo builds each file in src/bin as a binary");
    for name in crates() {
        let has_binary = read(&format!("src/{name}/Cargo.toml")).contains("[[bin]]")
            || ["src/main.rs", "src/bin"].iter().any(|path| root().join("src").join(&name).join(path).exists());
        assert!(!has_binary, "src/{name} has a binary");
    }
    // Cargo also finds packages outside the workspace.
    let manifest = read("benches/load/Cargo.toml");
    assert!(manifest.contains("autobins = false"), "benches/load has a binary");
    assert!(!manifest.contains("[[bin]]"), "benches/load has a binary");
}

#[test]
fn core_and_its_tests_build_without_rocksdb() {
    let packages = locked_dependencies("raftq-core");
    assert!(packages.contains("raftq-types"), "{packages:?}");
    assert!(packages.contains("proptest"), "{packages:?}");
    assert!(!packages.contains("librocksdb-sys"), "{packages:?}");
}

#[test]
fn client_builds_without_rocksdb_or_openraft() {
    let packages = locked_dependencies("raftq-client");
    assert!(packages.contains("raftq-types"), "{packages:?}");
    assert!(packages.contains("hyper"), "{packages:?}");
    assert!(!packages.contains("librocksdb-sys"), "{packages:?}");
    assert!(!packages.contains("openraft"), "{packages:?}");
    // Guard against a misspelled name, which would make the assertion above vacuous.
    let server_packages = locked_dependencies("raftq-server");
    assert!(server_packages.contains("librocksdb-sys"));
    assert!(server_packages.contains("openraft"));
}

/// The `node` feature of `raftq-common` requires Linux, and every other feature of that crate enables `node`.
#[test]
fn client_enables_no_feature_of_common() {
    let client_packages = locked_dependencies("raftq-client");
    let used_crates = crates().into_iter().filter(|name| client_packages.contains(&format!("raftq-{name}")));
    let mut declarations = section("Cargo.toml", "workspace.dependencies");
    for name in used_crates {
        let manifest = format!("src/{name}/Cargo.toml");
        declarations.extend(section(&manifest, "dependencies"));
        declarations.extend(section(&manifest, "features"));
    }
    declarations.retain(|line| !line.starts_with('#'));

    assert!(declarations.iter().any(|line| line == "raftq-common.workspace = true"), "{declarations:?}");
    let enables_feature = |line: &String| {
        line.contains("raftq-common/") || (line.starts_with("raftq-common") && line.contains("features"))
    };
    declarations.retain(enables_feature);
    assert!(declarations.is_empty(), "raftq-client would require Linux: {declarations:?}");

    let features = section("src/common/Cargo.toml", "features");
    assert!(!features.iter().any(|line| line.starts_with("default")), "raftq-common has default features");
}

#[test]
fn each_dependency_has_a_reason() {
    let lines = section("Cargo.toml", "workspace.dependencies");
    assert!(!lines.is_empty(), "cannot find the workspace's dependencies");
    let is_third_party = |line: &str| line.contains('=') && !line.starts_with('#') && !line.starts_with("raftq-");
    let unexplained: Vec<&String> = lines
        .windows(2)
        .filter(|pair| is_third_party(&pair[1]) && !pair[0].starts_with('#'))
        .map(|pair| &pair[1])
        .collect();
    assert!(unexplained.is_empty(), "Cargo.toml: add a comment above {unexplained:?}");
}

/// Returns the lines of a manifest's table, or no lines if the table does not exist.
fn section(manifest: &str, name: &str) -> Vec<String> {
    let text = read(manifest);
    let header = format!("[{name}]");
    let lines = text.lines().skip_while(|line| *line != header).skip(1);
    lines.take_while(|line| !line.starts_with('[')).map(str::to_owned).collect()
}

/// Returns `package` and its transitive dependencies. Cargo.lock includes optional and development dependencies, so the result
/// is a superset of what any build compiles.
fn locked_dependencies(package: &str) -> BTreeSet<String> {
    let lock = read("Cargo.lock");
    let mut found = BTreeSet::new();
    let mut pending = vec![package];
    while let Some(name) = pending.pop() {
        if !found.insert(name.to_owned()) {
            continue;
        }
        let header = format!("name = \"{name}\"\n");
        for entry in lock.split("[[package]]\n").filter(|entry| entry.starts_with(&header)) {
            // A dependency is written as ` "NAME",` or ` "NAME VERSION",`.
            pending.extend(entry.lines().filter_map(|line| line.strip_prefix(" \"")?.split(['"', ' ']).next()));
        }
    }
    found
}
