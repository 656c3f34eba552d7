//! Describes the error lines of one cause.
//!
//! Grouping is a guess: `status 503` and `status 410` look like one bug, just as two order numbers do. No single line
//! therefore stands for its group. A description shows a part of the line only if all the lines that it counts agree on it.

use std::{cmp::Reverse, collections::BTreeMap};

use raftq_api::FailureVariant;
use regex::Regex;

use super::{
    error_causes::{capturing_pattern, is_mask, shorten, variant_pattern},
    failures::quoted,
};

const VARIANTS_MAX: usize = 3;
const VARYING_PART: &str = "#";

pub struct ErrorVariants {
    pub common_text: String,
    /// The most frequent variants first. Empty if the lines are equal, or differ only in IDs.
    pub variants: Vec<FailureVariant>,
}

/// The text that each mask of a cause stands for in one line.
type Parts<'a> = Vec<&'a str>;

impl ErrorVariants {
    /// `cause` is the masked text that the lines share.
    pub fn of(cause: &str, lines: &[&str]) -> Self {
        // Most groups repeat one line, and need no regular expression.
        if lines.iter().all(|line| *line == lines[0]) {
            return Self { common_text: shorten(lines.first().unwrap_or(&"")), variants: Vec::new() };
        }

        let pattern = Regex::new(&capturing_pattern(cause)).ok();
        let mask_count = cause.chars().filter(|letter| is_mask(*letter)).count();
        let unknown_parts = || vec![VARYING_PART; mask_count];
        let lines: Vec<Parts<'_>> =
            lines.iter().map(|line| parts_of(pattern.as_ref(), line).unwrap_or_else(unknown_parts)).collect();

        // The part with the fewest values is the most likely to distinguish two causes, whereas IDs have many.
        let splits = (0..mask_count).map(|position| (position, split_by_part(&lines, position)));
        let smallest = splits.filter(|(_, split)| split.len() > 1).min_by_key(|(_, split)| split.len());
        let (position, mut variants) = smallest.unwrap_or_default();
        variants.sort_by_key(|lines| Reverse(lines.len()));

        // If every line has its own value, a few arbitrary lines would add nothing to the common text.
        if variants.len() == lines.len() && variants.len() > VARIANTS_MAX {
            variants.clear();
        }

        Self {
            common_text: shared_text(cause, &Vec::from_iter(&lines)),
            variants: variants
                .iter()
                .take(VARIANTS_MAX)
                .map(|lines| describe_variant(cause, position, lines))
                .collect(),
        }
    }
}

fn parts_of<'a>(pattern: Option<&Regex>, line: &'a str) -> Option<Parts<'a>> {
    pattern?.captures(line)?.iter().skip(1).map(|part| Some(part?.as_str())).collect()
}

fn split_by_part<'a>(lines: &'a [Parts<'a>], position: usize) -> Vec<Vec<&'a Parts<'a>>> {
    let mut by_value: BTreeMap<&str, Vec<&Parts<'_>>> = BTreeMap::new();
    for parts in lines {
        by_value.entry(parts[position]).or_default().push(parts);
    }
    by_value.into_values().collect()
}

/// The lines agree in the part at `position`.
fn describe_variant(cause: &str, position: usize, lines: &[&Parts<'_>]) -> FailureVariant {
    let mut variant = FailureVariant::default();
    variant.count = lines.len() as u64;
    variant.text = shared_text(cause, lines);
    variant.filter = format!("error_line =~ {}", quoted(&variant_pattern(cause, position, lines[0][position])));
    variant
}

/// Fills each mask with the part that all lines share. There must be at least one line.
fn shared_text(cause: &str, lines: &[&Parts<'_>]) -> String {
    let mut text = String::new();
    for (position, literal) in cause.split(is_mask).enumerate() {
        text.push_str(literal);
        if let Some(part) = lines[0].get(position) {
            let is_shared = lines.iter().all(|parts| parts[position] == *part);
            text.push_str(if is_shared { part } else { VARYING_PART });
        }
    }
    shorten(&text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::views::jobs::error_causes::{Causes, MaskedLine};

    /// Returns the common text, followed by each variant.
    fn describe(lines: &[String]) -> Vec<String> {
        let masked: Vec<MaskedLine> = lines.iter().map(|line| MaskedLine::new(line)).collect();
        let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
        let errors = ErrorVariants::of(Causes::among(&masked).of(&masked[0]), &lines);

        let variants = errors.variants.iter().map(|variant| format!("{} of {}", variant.count, variant.text));
        std::iter::once(errors.common_text.clone()).chain(variants).collect()
    }

    #[test]
    fn describe_lines_with_ids_counts_each_status() {
        let status = |order: u32| if order < 4 { 410 } else { 503 };
        let lines: Vec<String> =
            (0..30).map(|order| format!("order {order}: HTTP/2 status {}", status(order))).collect();

        let expected =
            ["order #: HTTP/2 status #", "26 of order #: HTTP/2 status 503", "4 of order #: HTTP/2 status 410"];
        assert_eq!(describe(&lines), expected);
    }

    #[test]
    fn describe_many_variants_lists_the_most_frequent() {
        let lines: Vec<String> = ('a'..='j').chain(['e']).map(|name| format!("cat: {name}.csv: not found")).collect();

        let expected = [
            "cat: # not found",
            "2 of cat: e.csv: not found",
            "1 of cat: a.csv: not found",
            "1 of cat: b.csv: not found",
        ];
        assert_eq!(describe(&lines), expected);
    }

    #[test]
    fn describe_lines_that_differ_only_in_ids_has_no_variants() {
        let lines: Vec<String> = (0..30).map(|order| format!("order {order}: status 503")).collect();

        assert_eq!(describe(&lines), ["order #: status 503"]);
    }

    #[test]
    fn describe_equal_lines_has_no_variants() {
        assert_eq!(describe(&["port 5432 refused".to_owned(), "port 5432 refused".to_owned()]), ["port 5432 refused"]);
    }
}
