//! Checks the documentation sections that error messages refer to.

use std::collections::BTreeSet;

use crate::source::{read, sources};

/// A page and one of its headings.
type Part = (String, String);

fn headings(page: &str) -> BTreeSet<Part> {
    let text = read(page);
    let lines = text.lines().filter(|line| line.starts_with('#'));
    lines.map(|line| (page.to_owned(), line.trim_start_matches('#').trim().to_owned())).collect()
}

/// Returns the sections that messages refer to, in the form "docs/PAGE.md, `HEADING`".
fn named() -> BTreeSet<Part> {
    sources("src").iter().flat_map(|file| named_in(&file.path, &file.production())).collect()
}

fn named_in(path: &str, code: &str) -> Vec<Part> {
    let lines: Vec<&str> = code.lines().map(str::trim_start).collect();
    let code = lines.join("\n").replace("\\\n", "");
    let pointers = code.split("docs/").skip(1).filter_map(|rest| rest.split_once(".md, "));
    let part = |(page, rest): (&str, &str)| {
        let heading = rest.strip_prefix('`').and_then(|rest| rest.split_once('`'));
        let (heading, _) = heading.unwrap_or_else(|| panic!("{path} names docs/{page}.md without one of its headings"));
        (format!("docs/{page}.md"), heading.to_owned())
    };
    pointers.map(part).collect()
}

#[test]
fn sections_referenced_by_messages_exist() {
    let named = named();
    assert!(!named.is_empty(), "cannot find references to docs/ in the sources");
    let pages: BTreeSet<&String> = named.iter().map(|(page, _)| page).collect();
    let known: BTreeSet<Part> = pages.into_iter().flat_map(|page| headings(page)).collect();
    let missing: Vec<&Part> = named.difference(&known).collect();
    assert!(missing.is_empty(), "there are no such headings: {missing:?}");
}

/// In an emergency, an operator sees an error message first, so a message must lead to each runbook.
#[test]
fn each_runbook_is_referenced_by_a_message() {
    let page = read("docs/operations/runbooks.md");
    let (emergencies, _) = page.split_once("\n## Other failures\n").expect("it ends the list");
    let emergencies: Vec<&str> = emergencies.lines().filter_map(|line| line.strip_prefix("## ")).collect();

    assert!(emergencies.len() > 4, "{emergencies:?}");

    let named = named();
    let is_named = |heading: &&str| named.contains(&("docs/operations/runbooks.md".to_owned(), (*heading).to_owned()));
    let silent: Vec<&str> = emergencies.into_iter().filter(|heading| !is_named(heading)).collect();
    assert!(silent.is_empty(), "no message leads to {silent:?}");
}
