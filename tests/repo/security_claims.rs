//! Checks that every claim in the security pages is mapped to the tests that verify it, because operators read those
//! pages once and then rely on them for years.
//!
//! Every paragraph, list item and table row on these pages ends with a stable ID, written as `<!-- claim: ID -->`, so
//! the text can be reworded without changing the mapping. In a table row, the marker goes inside the last cell.
//! Elsewhere it follows the text on the same line, because Markdown treats a comment at the start of a line as a
//! separate block.
//!
//! Each line of `security.tsv` contains an ID, a tab, and a space-separated list of the tests that fail if the claim is
//! false. A test is a function name or a path. `-` replaces the list for advice, consequences of other claims, and the
//! behavior of Linux or systemd. `?` replaces it if only a packaged or containerized node could demonstrate the claim.
//! When you add a statement to an existing paragraph, add its tests to that paragraph's line.

use std::collections::BTreeSet;

use crate::source::{read, root, sources};

const PAGES: [&str; 6] = [
    "docs/operations/security.md",
    "docs/operations/tokens.md",
    "docs/operations/certificates.md",
    "docs/operations/command-isolation.md",
    "docs/reference/manual-setup.md",
    "docs/reference/security-model.md",
];
const TABLE: &str = "tests/repo/security.tsv";
const MARKER_START: &str = "<!-- claim: ";
const MARKER_END: &str = " -->";
const PLACEHOLDERS: [&str; 2] = ["-", "?"];

#[test]
fn every_security_claim_is_mapped_to_tests() {
    let claims = claims(&PAGES.map(read).join("\n"));
    let table = read(TABLE);
    let unmarked: Vec<&String> = claims.iter().filter(|claim| claim_id(claim).is_none()).collect();
    assert!(unmarked.is_empty(), "each security claim must end with one `{MARKER_START}ID{MARKER_END}`: {unmarked:#?}");

    let page_ids = unique_ids("the security pages", claims.iter().filter_map(|claim| claim_id(claim)));
    let table_ids = unique_ids(TABLE, table.lines().map(|row| columns(row).0));
    let unmapped: Vec<_> = page_ids.difference(&table_ids).collect();
    assert!(unmapped.is_empty(), "{TABLE} lists no tests for these claims: {unmapped:?}");
    let obsolete: Vec<_> = table_ids.difference(&page_ids).collect();
    assert!(obsolete.is_empty(), "{TABLE} lists claims that are not in {PAGES:?}: {obsolete:?}");
}

#[test]
fn every_mapped_security_test_exists() {
    let files = [sources("tests"), sources("src")].concat();
    let definitions = files.iter().flat_map(|file| file.text.split("fn ").skip(1));
    let functions: BTreeSet<&str> = definitions.filter_map(|code| Some(code.split_once('(')?.0)).collect();
    let exists = |test: &str| {
        if test.contains('/') {
            root().join(test).exists()
        } else {
            !test.is_empty() && (functions.contains(test) || PLACEHOLDERS.contains(&test))
        }
    };

    let table = read(TABLE);
    let tests = table.lines().flat_map(|row| columns(row).1.split(' '));
    let missing: BTreeSet<&str> = tests.filter(|test| !exists(test)).collect();
    assert!(missing.is_empty(), "{TABLE} lists tests that do not exist: {missing:?}");
}

/// Splits a line of the table into the claim ID and the list of tests.
fn columns(row: &str) -> (&str, &str) {
    row.split_once('\t').unwrap_or_else(|| panic!("{TABLE}: expected two tab-separated columns in `{row}`"))
}

/// Returns the paragraphs, list items and table rows of a page, skipping headings, table headers and code blocks.
fn claims(page: &str) -> Vec<String> {
    let mut claims: Vec<String> = Vec::new();
    let mut in_code = false;
    let mut in_paragraph = false;

    for line in page.lines().map(str::trim) {
        let is_fence = line.starts_with("```");
        in_code ^= is_fence;
        if in_code || is_fence || line.is_empty() || line.starts_with('#') {
            in_paragraph = false;
        } else if line.starts_with("|---") {
            // The previous row was the table header.
            claims.pop();
        } else if line.starts_with('|') {
            claims.push(line.trim_end_matches(['|', ' ']).to_owned());
            in_paragraph = false;
        } else if in_paragraph && !starts_list_item(line) {
            let paragraph = claims.last_mut().expect("the paragraph has a first line");
            paragraph.push(' ');
            paragraph.push_str(line);
        } else {
            claims.push(line.to_owned());
            in_paragraph = true;
        }
    }
    claims
}

fn starts_list_item(line: &str) -> bool {
    line.starts_with("- ") || line.split_once(". ").is_some_and(|(number, _)| number.parse::<u8>().is_ok())
}

/// Returns the claim's ID, or `None` unless the claim has exactly one marker, at the end.
fn claim_id(claim: &str) -> Option<&str> {
    let (_, rest) = claim.split_once(MARKER_START)?;
    let id = rest.strip_suffix(MARKER_END)?;
    let is_valid = !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    is_valid.then_some(id)
}

/// Collects the IDs of a file, and panics if an ID occurs twice.
fn unique_ids<'a>(path: &str, ids: impl Iterator<Item = &'a str>) -> BTreeSet<&'a str> {
    let mut unique = BTreeSet::new();
    for id in ids {
        assert!(unique.insert(id), "{path}: duplicate claim ID `{id}`");
    }
    unique
}
