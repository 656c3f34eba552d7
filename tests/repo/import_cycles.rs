//! Inside a room modules import one way: whoever reads one of them first needs none that he has not read yet.

use std::collections::{BTreeMap, BTreeSet};

use crate::lint::{Source, sources, top_level};

/// Rooms with modules that know each other, and why.
const CIRCULAR: &[(&str, &str)] = &[
    ("api", "a job and its ops are written together"),
    ("storage", "a store opens its loader, and the loader fills a store"),
    ("worker", "a runner starts attempts, which report to it; the same holds in the supervisor"),
];

type Graph = BTreeMap<String, BTreeSet<String>>;

#[test]
fn modules_of_a_room_import_one_way() {
    let mut rooms: BTreeMap<String, Vec<Source>> = BTreeMap::new();
    for file in sources("src") {
        if let Some((room, _)) = file.path["src/".len()..].split_once('/') {
            rooms.entry(room.to_owned()).or_default().push(file.clone());
        }
    }
    let circles = rooms.iter().filter_map(|(room, files)| Some((room.as_str(), circle(&graph(room, files))?)));
    let (known, new): (Vec<_>, Vec<_>) = circles.partition(|(room, _)| CIRCULAR.iter().any(|(name, _)| name == room));
    assert!(new.is_empty(), "these modules import each other in a circle: {new:?}");
    let gone: Vec<_> = CIRCULAR.iter().filter(|(name, _)| known.iter().all(|(room, _)| room != name)).collect();
    assert!(gone.is_empty(), "these rooms have no circle any more, and need no exception: {gone:?}");
}

/// Which modules each module of a room imports.
fn graph(room: &str, files: &[Source]) -> Graph {
    let names: BTreeSet<String> = files.iter().map(|file| module(room, file)).collect();
    let imports = |file: &Source| {
        let own = module(room, file);
        let imported = paths(&file.production()).into_iter().filter_map(|path| {
            let path = absolute(room, &own, &path)?;
            let known = (1..=path.len()).rev().map(|length| path[..length].join("::"));
            known.into_iter().find(|name| names.contains(name)).filter(|name| *name != own)
        });
        (own.clone(), imported.collect())
    };
    files.iter().map(imports).filter(|(name, _)| !name.is_empty()).collect()
}

/// `raft::log::store` is `log::store` in its room; the room's own `mod.rs` is empty.
fn module(room: &str, file: &Source) -> String {
    let below = file.path.strip_prefix(&format!("src/{room}/")).expect("a file of the room");
    let name = below.trim_end_matches(".rs").replace('/', "::");
    if name == "mod" { String::new() } else { name.trim_end_matches("::mod").to_owned() }
}

/// Every path that a `use` names, its groups taken apart.
fn paths(code: &str) -> Vec<String> {
    let statements = code.match_indices("use ").filter(|(at, _)| {
        let before = code[..*at].rsplit('\n').next().unwrap_or("").trim();
        before.is_empty() || before.starts_with("pub")
    });
    let mut paths = Vec::new();
    for (at, mark) in statements {
        let statement = code[at + mark.len()..].split(';').next().unwrap_or("");
        expand("", statement, &mut paths);
    }
    paths
}

fn expand(before: &str, path: &str, paths: &mut Vec<String>) {
    let path = path.trim();
    match path.split_once('{') {
        Some((head, group)) => {
            let before = format!("{before}{}", head.trim());
            top_level(group)
                .iter()
                .filter(|item| !item.trim().is_empty())
                .for_each(|item| expand(&before, item, paths));
        }
        None => paths.push(format!("{before}{path}")),
    }
}

/// The parts of a path below the room, if it leads there.
fn absolute(room: &str, own: &str, path: &str) -> Option<Vec<String>> {
    let parts: Vec<&str> = path.split("::").map(str::trim).collect();
    if parts.starts_with(&["crate", room]) {
        return Some(parts[2..].iter().map(ToString::to_string).collect());
    }
    let mut base: Vec<&str> = own.split("::").filter(|part| !part.is_empty()).collect();
    let ups = parts.iter().take_while(|part| **part == "super").count();
    let own_level = usize::from(parts.first() == Some(&"self"));
    if ups + own_level == 0 || ups > base.len() {
        return None;
    }
    base.truncate(base.len() - ups);
    let rest = parts[ups + own_level..].iter();
    Some(base.into_iter().chain(rest.copied()).map(str::to_owned).collect())
}

/// Modules that lead back to the first of them.
fn circle(graph: &Graph) -> Option<Vec<String>> {
    let mut done = BTreeSet::new();
    graph.keys().find_map(|name| search(graph, name, &mut Vec::new(), &mut done))
}

fn search(graph: &Graph, name: &str, way: &mut Vec<String>, done: &mut BTreeSet<String>) -> Option<Vec<String>> {
    if let Some(start) = way.iter().position(|earlier| earlier == name) {
        return Some(way[start..].to_vec());
    }
    if !done.insert(name.to_owned()) {
        return None;
    }
    way.push(name.to_owned());
    let found = graph.get(name)?.iter().find_map(|next| search(graph, next, way, done));
    way.pop();
    found
}

/// The core's page draws its folders in their order.
#[test]
fn layers_of_the_core_know_only_those_below() {
    let files = sources("src/queue");
    let page = files.iter().find(|file| file.path == "src/core/src/lib.rs").expect("the core has a page");
    let layers = layers(&page.text);
    for file in &files {
        let own = module("queue", file);
        if own.is_empty() || own.starts_with("testing") {
            continue;
        }
        let wrong = upwards(&layers, &own, &file.production());
        assert!(wrong.is_empty(), "{} may know only what is below it in {layers:?}, and not {wrong:?}", file.path);
    }
}

/// The folders that a drawing names, from the top down.
fn layers(page: &str) -> Vec<&str> {
    let drawn = page.lines().filter_map(|line| line.strip_prefix("//!   ")?.split("  ").next());
    drawn.filter_map(|name| name.strip_suffix('/').or_else(|| name.strip_suffix(".rs"))).collect()
}

/// What a module of the core names that is above it, or by a name that is meant for other rooms.
fn upwards(layers: &[&str], own: &str, code: &str) -> Vec<String> {
    let rank = |name: &str| layers.iter().position(|layer| *layer == name);
    let own_rank = rank(own.split("::").next().unwrap_or("")).unwrap_or_else(|| panic!("{own} is in no layer"));
    let is_path = |char: &char| char.is_alphanumeric() || "_:".contains(*char);
    let inline = code.match_indices("crate::queue::").map(|(at, _)| code[at..].chars().take_while(is_path).collect());
    let named = paths(code).into_iter().chain(inline).filter(|path: &String| !path.ends_with(':'));
    let is_below = |path: &[String]| path.first().and_then(|name| rank(name)).is_some_and(|rank| rank >= own_rank);
    named.filter(|path| absolute("queue", own, path).is_some_and(|path| !is_below(&path))).collect()
}

#[test]
fn layers_are_told_apart() {
    let layers =
        layers("//! # Layers\n//!   top.rs   begins\n//!   middle/   goes on\n//!   low/   ends\n//!   other text\n");
    assert_eq!(layers, ["top", "middle", "low"]);
    let code = "use crate::queue::{low::a, middle::b, top};\nuse std::fs;\nlet id = crate::queue::ids::Id(0);\n";
    assert_eq!(upwards(&layers, "middle::c", code), ["crate::queue::top", "crate::queue::ids::Id"]);
}

#[test]
fn circles_are_found() {
    let file = |path: &str, text: &str| Source { path: path.to_owned(), text: text.to_owned() };
    let files = [
        file("src/room/a.rs", "use super::{c, inner::{b::B, d}};\n"),
        file("src/room/inner/b.rs", "pub use crate::room::c::C;\n"),
        file("src/room/c.rs", "use std::fs;\nuse super::a;\n"),
        file("src/room/inner/d.rs", ""),
    ];
    assert_eq!(circle(&graph("room", &files)), Some(vec!["a".to_owned(), "c".to_owned()]));
    assert_eq!(circle(&graph("room", &files[..2])), None);
}
