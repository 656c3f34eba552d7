//! Compiles the regular expressions of a filter within one memory budget.

use regex::{Error, Regex, RegexBuilder};
use serde_json::Value;

use super::grammar::{Operator, ParsedExpression};

/// The compiled size that the regular expressions of a filter share equally. Each `\w` takes about 50 KB, because it
/// matches all Unicode letters.
const BYTES_MAX: usize = 10 << 20;

/// Returns the largest compiled size of each regular expression in this filter.
pub fn size_limit(filter: &ParsedExpression) -> usize {
    BYTES_MAX / count(filter).max(1)
}

pub fn compile(pattern: &Value, size_limit: usize) -> Result<Regex, String> {
    let text = pattern.as_str().unwrap_or_default();
    RegexBuilder::new(text).size_limit(size_limit).build().map_err(|error| match error {
        Error::CompiledTooBig(_) => format!(
            "regular expression `{text}` is too large: use fewer repetitions, or an ASCII class such as [a-zA-Z0-9_]"
        ),
        _ => format!("invalid regular expression `{text}`: check its syntax"),
    })
}

fn count(expression: &ParsedExpression) -> usize {
    match expression {
        ParsedExpression::Or(terms) | ParsedExpression::And(terms) => terms.iter().map(count).sum(),
        ParsedExpression::Not(term) => count(term),
        ParsedExpression::Compare(_, operator, _) => {
            usize::from(matches!(operator, Operator::Matches | Operator::MatchesNot))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::Filter;

    #[test]
    fn repeated_unicode_classes_are_accepted() {
        let job = json!({ "name": "größe-a-b-c-d-eeeeee" });

        for text in [r#"name =~ "\\w{6}""#, r#"name =~ "^\\w+-\\w+-\\w+-\\w+-\\w+-\\w+$""#, r#"name !~ "\\w{64}""#] {
            assert!(Filter::parse(text).expect(text).fits(&job), "{text}");
        }
    }

    #[test]
    fn regular_expressions_share_one_budget() {
        let text = [r#"name =~ "\\w{64}""#; 10].join(" or ");

        let error = Filter::parse(&text).expect_err("the expressions are too large together");

        assert!(error.contains("is too large"), "{error}");
    }
}
