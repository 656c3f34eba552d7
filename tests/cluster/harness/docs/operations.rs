//! Extracts the commands from the procedures in docs/operations/.

use std::{fs, path::Path};

use super::examples::console_blocks;

pub const PAGES: [&str; 8] = [
    "docs/operations/backup.md",
    "docs/operations/deployment.md",
    "docs/operations/maintenance.md",
    "docs/operations/membership.md",
    "docs/operations/monitoring.md",
    "docs/operations/runbooks.md",
    "docs/operations/upgrades.md",
    "docs/reference/manual-membership.md",
];

/// The prefixes that distinguish inline commands from other code spans.
const PROGRAMS: [&str; 3] = ["raftq ", "sudo ", "systemctl "];

/// Returns the commands between `heading` and the next heading, in order. Panics unless there are exactly `N`.
pub fn commands<const N: usize>(heading: &str) -> [String; N] {
    let found = commands_below(heading);
    found.try_into().unwrap_or_else(|found: Vec<String>| {
        panic!("`{heading}`: the test plays {N} commands, and the page has these: {found:#?}")
    })
}

pub fn commands_below(heading: &str) -> Vec<String> {
    let line = format!("# {heading}\n");
    let pages: Vec<&str> = PAGES.into_iter().filter(|path| read_page(path).contains(&line)).collect();
    let [path] = pages[..] else { panic!("expected one page with the heading `{heading}`, found {pages:?}") };

    let page = read_page(path);
    let (_, below) = page.split_once(&line).expect("the page has the heading");
    let part = below.split_once("\n#").map_or(below, |(part, _)| part);

    let mut blocks = console_blocks(path, &line).into_iter();
    let mut found = Vec::new();
    // Every second piece is a code block.
    for (place, block) in part.split("```").enumerate() {
        if place % 2 == 0 {
            found.extend(in_text(block));
        } else if block.starts_with("console\n") {
            found.extend(blocks.next().into_iter().flatten().map(|example| example.command));
        }
    }
    found
}

fn in_text(text: &str) -> impl Iterator<Item = String> {
    let quoted = text.split('`').skip(1).step_by(2);
    quoted.filter(|words| PROGRAMS.iter().any(|program| words.starts_with(program))).map(str::to_owned)
}

pub fn read_page(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).expect("the page exists")
}
