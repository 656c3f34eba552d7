//! Checks that the top-level modules of each crate depend on each other in one direction, so that a crate can be read from the
//! bottom up. Cargo enforces the same between crates.

use std::collections::{BTreeMap, BTreeSet};

use crate::source::{Source, crates, read, sources};

/// Groups of modules that may import each other, by crate. A cycle through any other module fails the check.
const EXCEPTIONS: &[(&str, &[&str])] = &[
    // The backend and the waiters use the sessions' reservations.
    ("beanstalkd", &["backend", "protocol", "reserve", "session"]),
    // The context owns the output and the client, and requests and completion need the context.
    ("cli", &["context", "output", "parse", "requests"]),
    // The in-memory node is one of the transports, and the test cluster builds a client on that transport.
    ("client", &["testing", "transport"]),
    // `NodeCore` holds the state of these components, and the components add methods to `NodeCore`.
    ("raft", &["backup", "leadership", "membership", "node_core", "options", "proposal", "rpc", "status", "upgrade"]),
    // The history samples views, and views report the history.
    ("server", &["history", "views"]),
    // The data model is recursive: commands contain specs, finished jobs submit specs, and validation returns rejections.
    ("types", &["access", "command", "job", "limits", "notice", "rate", "refusal", "resources", "schedule", "spec"]),
    // The runner and the supervisor are two ends of one protocol, and `sys` recognizes supervisor processes.
    ("worker", &["protocol", "runner", "supervisor", "sys"]),
];

/// The files of the core's `migrate` module count toward the layer whose rule they replace, by default `commands`.
const MIGRATE_LAYERS: &[(&str, &[&str])] = &[
    (
        "context",
        &[
            "batches",
            "counters",
            "group_totals",
            "implicit_batches",
            "outcomes",
            "pause_role",
            "progress",
            "reader_scans",
            "submitter",
        ],
    ),
    ("query", &["user_tokens"]),
    ("scheduler", &["placement", "starvation"]),
];

/// Maps each top-level module of a crate to the top-level modules that it imports.
type Graph = BTreeMap<String, BTreeSet<String>>;

#[test]
fn modules_of_each_crate_have_no_import_cycle() {
    let mut cycles = Vec::new();
    for name in crates() {
        let mut graph = import_graph(&sources(&format!("src/{name}/src")));
        for (_, group) in EXCEPTIONS.iter().filter(|exception| exception.0 == name) {
            assert!(find_cycle(&graph).is_some(), "{name} has no cycle: delete the exception {group:?}");
            graph = merge_modules(&graph, group);
        }
        cycles.extend(find_cycle(&graph).map(|cycle| format!("{name}: {}", cycle.join(" -> "))));
    }
    assert!(cycles.is_empty(), "these modules import each other:\n{}", cycles.join("\n"));
}

#[test]
fn cli_commands_do_not_import_each_other() {
    let imports = imports_between_commands(&sources("src/cli/src/commands"));
    assert!(imports.is_empty(), "move what these commands share out of src/cli/src/commands:\n{}", imports.join("\n"));
}

fn imports_between_commands(files: &[Source]) -> Vec<String> {
    let commands: BTreeSet<&str> = files.iter().filter_map(|file| module_path(file).get(1).copied()).collect();
    let mut imports = Vec::new();
    for file in files {
        let Some(own) = module_path(file).get(1).copied() else { continue };
        for path in imported_paths(file) {
            if let [directory, command, ..] = path.as_slice()
                && directory == "commands"
                && command != own
                && commands.contains(command.as_str())
            {
                imports.push(format!("{} imports {command}", file.path));
            }
        }
    }
    imports
}

/// The crate documentation of `raftq-core` lists the layers from the top down.
#[test]
fn core_layers_import_only_lower_layers() {
    let documentation = read("src/core/src/lib.rs");
    let layers = documented_layers(&documentation);
    let rank = |module: &str| {
        let position = layers.iter().position(|layer| *layer == module);
        position.unwrap_or_else(|| panic!("src/core/src/lib.rs does not list {module} among the layers {layers:?}"))
    };

    let mut graph = import_graph(&sources("src/core/src"));
    graph.remove("testing");

    for (module, imports) in &graph {
        let higher: Vec<&String> = imports.iter().filter(|import| rank(import) < rank(module)).collect();
        assert!(higher.is_empty(), "{module} imports the higher layers {higher:?}");
    }
}

fn documented_layers(documentation: &str) -> Vec<&str> {
    let names = documentation.lines().filter_map(|line| line.strip_prefix("//!   ")?.split(' ').next());
    names.filter_map(|name| name.strip_suffix('/').or_else(|| name.strip_suffix(".rs"))).collect()
}

/// Builds the graph of one crate. Imports of the crate root's items and re-exports are ignored.
fn import_graph(files: &[Source]) -> Graph {
    let modules: BTreeSet<&str> = files.iter().filter_map(|file| module_path(file).first().copied()).collect();
    let mut graph = Graph::new();
    for file in files {
        let path = module_path(file);
        let Some(own) = top_level_module(&path) else { continue };
        let paths = imported_paths(file);
        let names = paths.iter().filter_map(|path| top_level_module(path));
        let imports = names.filter(|name| *name != own && modules.contains(name)).map(str::to_owned);
        graph.entry(own.to_owned()).or_default().extend(imports);
    }
    graph
}

fn top_level_module<S: AsRef<str>>(path: &[S]) -> Option<&str> {
    let first = path.first()?.as_ref();
    if first != "migrate" {
        return Some(first);
    }
    let file = path.get(2)?.as_ref();
    Some(MIGRATE_LAYERS.iter().find(|(_, files)| files.contains(&file)).map_or("commands", |(layer, _)| layer))
}

/// Returns `["log", "store"]` for `src/raft/src/log/store.rs`, and an empty path for the crate root.
fn module_path(file: &Source) -> Vec<&str> {
    let segments = file.path.trim_end_matches(".rs").split('/').skip(3);
    segments.filter(|segment| !matches!(*segment, "mod" | "lib")).collect()
}

/// Returns the paths in a file that start with `crate` or `super`, relative to the crate root.
fn imported_paths(file: &Source) -> Vec<Vec<String>> {
    let code = file.production();
    let own: Vec<String> = module_path(file).into_iter().map(str::to_owned).collect();
    let mut paths = Vec::new();
    // The core imports `migrate::replay` as a whole, and names its files where it calls them.
    for (at, _) in code.match_indices("replay::").filter(|_| file.path.starts_with("src/core/")) {
        resolve(vec!["migrate".to_owned()], &code[at..], &mut paths);
    }
    for (at, _) in code.match_indices("crate::").chain(code.match_indices("super::")) {
        if !code[..at].ends_with("::") {
            resolve(own.clone(), &code[at..], &mut paths);
        }
    }
    paths
}

/// Resolves the path or the group of paths at the start of `code`, relative to the module `base`.
fn resolve(mut base: Vec<String>, code: &str, paths: &mut Vec<Vec<String>>) {
    let code = code.trim_start();
    if let Some(group) = code.strip_prefix('{') {
        for item in group_items(group) {
            resolve(base.clone(), item, paths);
        }
        return;
    }
    let end = code.find(|next: char| !next.is_alphanumeric() && next != '_').unwrap_or(code.len());
    match &code[..end] {
        "crate" => base.clear(),
        "super" => drop(base.pop()),
        name => base.push(name.to_owned()),
    }
    match code[end..].strip_prefix("::") {
        Some(rest) => resolve(base, rest, paths),
        None => paths.push(base),
    }
}

/// Splits a brace group at its top-level commas. `group` starts after the opening brace.
fn group_items(group: &str) -> Vec<&str> {
    let mut items = Vec::new();
    let mut depth = 0;
    let mut start = 0;
    for (at, character) in group.char_indices() {
        match character {
            '{' => depth += 1,
            '}' if depth == 0 => {
                items.push(&group[start..at]);
                break;
            }
            '}' => depth -= 1,
            ',' if depth == 0 => {
                items.push(&group[start..at]);
                start = at + 1;
            }
            _ => {}
        }
    }
    items
}

/// Treats the modules of `group` as one module.
fn merge_modules(graph: &Graph, group: &[&str]) -> Graph {
    let merged_name = |module: &String| if group.contains(&module.as_str()) { group.join("+") } else { module.clone() };
    let mut merged = Graph::new();
    for (module, imports) in graph {
        let own = merged_name(module);
        merged.entry(own.clone()).or_default().extend(imports.iter().map(merged_name).filter(|import| *import != own));
    }
    merged
}

fn find_cycle(graph: &Graph) -> Option<Vec<String>> {
    let mut visited = BTreeSet::new();
    graph.keys().find_map(|name| search(graph, name, &mut Vec::new(), &mut visited))
}

fn search(graph: &Graph, name: &str, path: &mut Vec<String>, visited: &mut BTreeSet<String>) -> Option<Vec<String>> {
    if let Some(start) = path.iter().position(|earlier| earlier == name) {
        return Some(path[start..].to_vec());
    }
    if !visited.insert(name.to_owned()) {
        return None;
    }
    path.push(name.to_owned());
    let found = graph.get(name).into_iter().flatten().find_map(|next| search(graph, next, path, visited));
    path.pop();
    found
}

#[test]
fn parse_layers_skips_other_lines() {
    let documentation =
        "//! # Layers\n//!   top.rs   first\n//!   middle/   second\n//!   low/   third\n//!   other text\n";
    assert_eq!(documented_layers(documentation), ["top", "middle", "low"]);
}

#[test]
fn find_cycle_follows_grouped_relative_and_inline_paths() {
    let files = [
        file("a.rs", "use crate::{Root, b::{inner::B, c}};\n"),
        file("b/inner.rs", "use super::a;\nuse super::super::c::C;\n"),
        file("c/mod.rs", "const ID: u64 = crate::a::ID;\n"),
    ];
    assert_eq!(find_cycle(&import_graph(&files)).expect("there is a cycle"), ["a", "b", "c"]);
    assert_eq!(find_cycle(&import_graph(&files[..2])), None);
}

#[test]
fn find_command_imports_follows_nested_groups_and_ignores_own_modules() {
    let files = [
        file("commands/mod.rs", "pub use self::a::A;\n"),
        file("commands/a.rs", "use crate::{commands::{a::A, b}, output::c};\n"),
        file("commands/b/inner.rs", "use super::{super::{c::C}, B};\n"),
        file("commands/c.rs", "#[cfg(test)]\nuse super::b;\nconst ID: u64 = super::a::ID;\n"),
    ];
    let expected = ["a.rs imports b", "b/inner.rs imports c", "c.rs imports a"];
    assert_eq!(imports_between_commands(&files), expected.map(|import| format!("src/example/src/commands/{import}")));
}

fn file(path: &str, text: &str) -> Source {
    Source { path: format!("src/example/src/{path}"), text: text.to_owned() }
}
