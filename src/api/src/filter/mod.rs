//! `filter`: an expression that selects jobs.
//!
//! ```text
//!   status in (queued, running) and not queue = etl
//!   priority < normal and name =~ "^night" or needs.ram_mb >= 1000
//! ```
//!
//! A comparison is FIELD OPERATOR VALUE. The fields are the job's fields, with dots for nesting (`needs.cores`,
//! `meta.team`). The operators are `=` `!=` `<` `<=` `>` `>=` `=~` (a regular expression) `!~` and `in (...)`. Values
//! are numbers, true, false, null, "text", or a bare word. A comparison on a list (`groups`, `ops.kind`) holds if it
//! holds for any element. `and` binds tighter than `or`, and `not` and parentheses work as usual. Names and values are
//! case-sensitive, but `and`, `or`, `not` and `in` are not. A comparison that no job can satisfy is rejected
//! (`field_types`).
//!
//! `args`, `body` and `result` are short for `ops.args` and so on. Text in `params` is also compared as a number,
//! because all parameters from a CSV file are text.
//!
//! A timestamp can be compared with `yesterday`, `06:10` or `2h`, each of which is a span ([`Times`]). `=` matches
//! within the span, `>` matches starting at its beginning, and `<=` matches up to its end.
//!
//! A failed job that waits for a retry has no `ended_at`, so a comparison with `ended_at` uses the job's `failed_at`.

mod field_types;
mod grammar;
mod parameters;
mod regexes;
pub mod text_search;

use std::{cmp::Ordering, collections::BTreeSet, ops::Range};

use regex::Regex;
use serde_json::Value;

use self::{
    field_types::TypedField,
    grammar::{Literal, Operator, ParsedExpression},
    parameters::any_parameter,
};
use crate::{Field, JobState, messages::job_actions::parse_status, near};

/// A parsed expression.
#[derive(Clone, Debug)]
pub struct Filter {
    expression: Expression,
    fields: Vec<Field>,
}

#[derive(Clone, Debug)]
enum Expression {
    Or(Vec<Expression>),
    And(Vec<Expression>),
    Not(Box<Expression>),
    Compare(Comparison),
}

#[derive(Clone, Debug)]
struct Comparison {
    /// The field, and the names of nested fields within it.
    path: Vec<String>,
    test: Predicate,
}

#[derive(Clone, Debug)]
enum Predicate {
    Is(Value),
    IsNot(Value),
    /// The results of a comparison that satisfy the operator.
    Order(&'static [Ordering], Value),
    In(Vec<Value>),
    NotIn(Vec<Value>),
    Within(Vec<Range<u64>>),
    Outside(Vec<Range<u64>>),
    Matches(Regex),
    NotMatches(Regex),
}

/// The fields of an op that need no `ops.` prefix.
const OP_SHORTHANDS: [&str; 3] = ["args", "body", "result"];

/// Parses a human-readable time into a range of milliseconds. If the flag is `true`, `06:10` means the next occurrence
/// rather than the previous one.
pub type Times<'t> = &'t dyn Fn(&str, bool) -> Option<Range<u64>>;

impl Filter {
    /// # Errors
    /// Returns a message with the position of the error and what is allowed there.
    pub fn parse(text: &str) -> Result<Self, String> {
        Self::parse_at(text, &|_, _| None)
    }

    /// Parses a filter, using `times` to resolve human-readable times.
    ///
    /// # Errors
    /// As [`Self::parse`].
    pub fn parse_at(text: &str, times: Times<'_>) -> Result<Self, String> {
        let mut fields = BTreeSet::new();
        let parsed = grammar::parse(text)?;
        let regex_bytes = regexes::size_limit(&parsed);
        let expression = compile(parsed, times, regex_bytes, &mut fields)?;
        Ok(Self { expression, fields: fields.into_iter().collect() })
    }

    /// Whether the text of a search is meant as a filter, valid or not. `DAY=1 ./load` is not.
    #[doc(hidden)]
    pub fn is_meant_by(text: &str) -> bool {
        let Some((name, rest)) = grammar::first_compared_name(text) else { return false };
        let field = name.split('.').next().unwrap_or_default();
        let known = field_names();

        // As words, `prority = 3` and `accuracy > 0.9` would silently find nothing.
        let bound = rest.trim_start().strip_prefix(['<', '>']).map(|bound| bound.trim_start_matches('='));
        let has_bound = bound.and_then(|bound| bound.split_whitespace().next()?.parse::<f64>().ok()).is_some();
        known.contains(&field) || has_bound || (rest.starts_with(' ') && near(field, &known).is_some())
    }

    /// The fields that the filter needs.
    pub fn fields(&self) -> &[Field] {
        &self.fields
    }

    /// Whether the filter matches a job, given as JSON with at least these fields.
    pub fn fits(&self, job: &Value) -> bool {
        self.expression.matches(job)
    }
}

fn compile(
    parsed: ParsedExpression,
    times: Times<'_>,
    regex_bytes: usize,
    fields: &mut BTreeSet<Field>,
) -> Result<Expression, String> {
    let mut compile_all = |terms: Vec<ParsedExpression>| {
        terms.into_iter().map(|term| compile(term, times, regex_bytes, fields)).collect::<Result<_, _>>()
    };
    match parsed {
        ParsedExpression::Or(terms) => compile_all(terms).map(Expression::Or),
        ParsedExpression::And(terms) => compile_all(terms).map(Expression::And),
        ParsedExpression::Not(term) => {
            compile(*term, times, regex_bytes, fields).map(|term| Expression::Not(Box::new(term)))
        }
        ParsedExpression::Compare(name, operator, literals) => {
            let name =
                if name == Field::Status.name() && are_states(&literals) { Field::State.name().into() } else { name };
            let mut path: Vec<String> = name.split('.').map(str::to_owned).collect();
            if OP_SHORTHANDS.contains(&&*path[0]) {
                path.insert(0, Field::Ops.name().to_owned());
            }

            let field = Field::parse(&path[0]).ok_or_else(|| unknown_field_message(&path[0]))?;
            let typed_field = TypedField::find(&name, field, &path[1..])?;
            let test = match time_spans(&typed_field, &literals, times) {
                Some(spans) => time_predicate(operator, spans).ok_or_else(|| typed_field.no_pattern_message())?,
                None => build_predicate(&typed_field, operator, &literals, regex_bytes)?,
            };

            fields.insert(field);
            if field == Field::EndedAt {
                fields.insert(Field::FailedAt);
            } else if field == Field::Params {
                fields.insert(Field::Arguments);
            }
            Ok(Expression::Compare(Comparison { path, test }))
        }
    }
}

/// Returns whether a comparison with `status` means states. Otherwise, `status = failed` would match jobs on hold.
fn are_states(literals: &[Literal]) -> bool {
    let mut words = literals.iter().map(Literal::text);
    words.clone().all(|word| JobState::parse(word).is_some()) && words.any(|word| parse_status(word).is_none())
}

fn field_names() -> Vec<&'static str> {
    Field::ALL.iter().map(|field| field.name()).chain(OP_SHORTHANDS).collect()
}

fn unknown_field_message(name: &str) -> String {
    // `raftq list` has a column with this name, so users expect a field.
    if name == "command" {
        return "cannot filter by `command`: use title, or use ops.args.argv or ops.args.shell, as in title =~ \"sort\""
            .to_owned();
    }
    let own_values = format!("try result.{name}, params.{name}, args.{name} or meta.{name}");
    let hint = match near(name, &field_names()) {
        Some(suggestion) => format!("{own_values}, or did you mean {suggestion}?"),
        None => format!("{own_values}, or a field such as state, queue or title"),
    };
    format!("`{name}` is no field of a job; {hint}")
}

/// Interprets the literals as time spans. Returns `None` if the field is not a time or the literals are plain numbers.
fn time_spans(named: &TypedField, literals: &[Literal], times: Times<'_>) -> Option<Vec<Range<u64>>> {
    let is_coming = named.is_future_time()?;
    let number = |text: &str| text.parse().ok().map(|at: u64| at..at + 1);
    let spans: Vec<_> = literals.iter().map(|literal| times(literal.text(), is_coming)).collect();
    let is_any_time = spans.iter().any(Option::is_some);
    let spans = spans.into_iter().zip(literals).map(|(span, literal)| span.or_else(|| number(literal.text())));
    if is_any_time { spans.collect() } else { None }
}

fn time_predicate(operator: Operator, mut spans: Vec<Range<u64>>) -> Option<Predicate> {
    const NOT_BEFORE: &[Ordering] = &[Ordering::Greater, Ordering::Equal];
    match operator {
        Operator::Is | Operator::In => return Some(Predicate::Within(spans)),
        Operator::IsNot => return Some(Predicate::Outside(spans)),
        _ => {}
    }
    let Range { start, end } = spans.pop()?;
    match operator {
        Operator::Less => Some(Predicate::Order(&[Ordering::Less], start.into())),
        Operator::LessOrEqual => Some(Predicate::Order(&[Ordering::Less], end.into())),
        Operator::Greater | Operator::GreaterOrEqual => Some(Predicate::Order(NOT_BEFORE, start.into())),
        _ => None,
    }
}

fn build_predicate(
    named: &TypedField,
    operator: Operator,
    literals: &[Literal],
    regex_bytes: usize,
) -> Result<Predicate, String> {
    // In `ops.status = failed`, the word stands for several statuses.
    if let Some(statuses) = literals.iter().map(|literal| named.statuses(literal)).collect::<Option<Vec<_>>>() {
        let statuses = statuses.concat();
        match operator {
            Operator::Is | Operator::In => return Ok(Predicate::In(statuses)),
            Operator::IsNot => return Ok(Predicate::NotIn(statuses)),
            _ => {}
        }
    }

    let operands = literals.iter().map(|literal| named.operand(operator, literal));
    let mut operands = operands.collect::<Result<Vec<_>, _>>()?;
    if operator == Operator::In {
        return Ok(Predicate::In(operands));
    }

    let value = operands.pop().unwrap_or(Value::Null);
    Ok(match operator {
        Operator::Is | Operator::In => Predicate::Is(value),
        Operator::IsNot => Predicate::IsNot(value),
        Operator::Less => Predicate::Order(&[Ordering::Less], value),
        Operator::LessOrEqual => Predicate::Order(&[Ordering::Less, Ordering::Equal], value),
        Operator::Greater => Predicate::Order(&[Ordering::Greater], value),
        Operator::GreaterOrEqual => Predicate::Order(&[Ordering::Greater, Ordering::Equal], value),
        Operator::Matches => Predicate::Matches(regexes::compile(&value, regex_bytes)?),
        Operator::MatchesNot => Predicate::NotMatches(regexes::compile(&value, regex_bytes)?),
    })
}

impl Expression {
    fn matches(&self, job: &Value) -> bool {
        match self {
            Expression::Or(terms) => terms.iter().any(|term| term.matches(job)),
            Expression::And(terms) => terms.iter().all(|term| term.matches(job)),
            Expression::Not(term) => !term.matches(job),
            Expression::Compare(comparison) => comparison.matches(job),
        }
    }
}

impl Comparison {
    fn matches(&self, job: &Value) -> bool {
        let (job, path) = match self.path.as_slice() {
            [name] if name == Field::EndedAt.name() && job[name.as_str()].is_null() => {
                (&job[Field::FailedAt.name()], &[][..])
            }
            path => (job, path),
        };

        let any = |test: &dyn Fn(&Value) -> bool| match path {
            [field, name @ ..] if field == Field::Params.name() => any_parameter(job, name, test),
            _ => any_at_path(job, path, test),
        };

        match &self.test {
            Predicate::Is(value) => any(&|found| values_equal(found, value)),
            Predicate::IsNot(value) => !any(&|found| values_equal(found, value)),
            Predicate::In(values) => any(&|found| values.iter().any(|value| values_equal(found, value))),
            Predicate::NotIn(values) => !any(&|found| values.iter().any(|value| values_equal(found, value))),
            Predicate::Within(spans) => any(&|found| is_within(found, spans)),
            Predicate::Outside(spans) => !any(&|found| is_within(found, spans)),
            Predicate::Order(orders, value) => {
                any(&|found| compare_values(found, value).is_some_and(|order| orders.contains(&order)))
            }
            Predicate::Matches(regex) => any(&|found| matches(found, regex)),
            Predicate::NotMatches(regex) => !any(&|found| matches(found, regex)),
        }
    }
}

/// Returns whether the test holds for the value at this path. For a list along the path, any element can satisfy it.
fn any_at_path(value: &Value, path: &[String], test: &dyn Fn(&Value) -> bool) -> bool {
    match (value, path) {
        (Value::Array(members), _) => members.iter().any(|member| any_at_path(member, path, test)),
        (value, [name, inner @ ..]) => any_at_path(&value[name.as_str()], inner, test),
        (value, []) => test(value),
    }
}

fn is_within(found: &Value, spans: &[Range<u64>]) -> bool {
    found.as_u64().is_some_and(|at| spans.iter().any(|span| span.contains(&at)))
}

fn values_equal(found: &Value, value: &Value) -> bool {
    match (found, value) {
        // Users may have stored numbers in `meta` as strings.
        (Value::String(found), Value::Number(number)) => *found == number.to_string(),
        (found, value) => found == value || compare_values(found, value) == Some(Ordering::Equal),
    }
}

fn compare_values(found: &Value, value: &Value) -> Option<Ordering> {
    match (found, value) {
        (Value::Number(found), Value::Number(value)) => match (found.as_i128(), value.as_i128()) {
            (Some(found), Some(value)) => Some(found.cmp(&value)),
            _ => found.as_f64()?.partial_cmp(&value.as_f64()?),
        },
        (Value::String(found), Value::String(value)) => Some(found.cmp(value)),
        _ => None,
    }
}

fn matches(found: &Value, regex: &Regex) -> bool {
    match found {
        Value::Null => false,
        Value::String(text) => regex.is_match(text),
        other => regex.is_match(&other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn filter_expressions_select_matching_jobs() {
        let job = json!({
            "id": 17, "status": "queued", "queue": "etl", "name": "nightly-7", "priority": -10, "groups": ["a", "b"],
            "needs": { "cores": 1.5, "ram_mb": 500 }, "unique": null, "archived": false,
            "meta": { "team": "a", "build": "7", "tags": ["x", "y"] }, "exit_code": 3, "comment": "007",
            "ops": [{ "kind": "exec", "history": [{ "exit_code": 1 }, { "exit_code": 3 }] }, { "kind": "mail", "history": [] }],
        });

        for text in [
            "status = queued",
            "status == \"queued\"",
            "status in (running, queued)",
            "priority < normal",
            "priority = high",
            "priority <= -10 and priority >= -10",
            "name =~ \"^night.*[0-9]$\"",
            "not name =~ day",
            "name !~ 'day'",
            "groups = b",
            "not groups = c",
            "groups != c",
            "needs.cores > 1.25",
            "needs.cores=1.5",
            "unique = null",
            "archived = false",
            "meta.city = null",
            "meta.team = a and meta.build = 7 and meta.tags = y and meta.tags != z",
            "meta =~ team and meta != null",
            "id > 3 and (queue = x or queue = etl)",
            "NOT name = day And status IN (queued, running) OR id = 3",
            "status =~ \"^qu\"",
            "status !~ bogus",
            "queue = x or id = 17 and status = queued",
            " id=17 ",
            "queue != \"it's\"",
            "comment = 007 and comment != 7 and comment < 01",
            "ops.kind = mail and ops.history.exit_code = 3 and not ops.kind = sleep",
            "exit_code in (3, 4) and exit_code != null",
        ] {
            assert!(Filter::parse(text).unwrap_or_else(|error| panic!("{text}: {error}")).fits(&job), "{text}");
        }

        for text in [
            "status = running",
            "queue = x and id = 17 or id = 18",
            "name < 3",
            "meta.team = null",
            "ops.history.exit_code = 2",
            "unique =~ .",
            "groups != a",
            "nothing_is_not = 1",
        ] {
            assert!(!Filter::parse(text).is_ok_and(|filter| filter.fits(&job)), "{text}");
        }
    }

    #[test]
    fn filter_compares_times_as_ranges() {
        let times = |text: &str, is_coming: bool| match (text, is_coming) {
            ("yesterday", false) => Some(100..200),
            ("06:10", false) => Some(210..220),
            ("06:10", true) => Some(900..910),
            _ => None,
        };

        for (at, text, fits) in [
            (150, "ended_at = yesterday", true),
            (200, "ended_at = yesterday", false),
            (200, "ended_at != yesterday", true),
            (100, "ended_at > yesterday", true),
            (99, "ended_at >= \"yesterday\"", false),
            (199, "ended_at <= yesterday", true),
            (100, "ended_at < yesterday", false),
            (215, "ended_at in (yesterday, 06:10, 7)", true),
            (7, "ended_at in (yesterday, 06:10, 7)", true),
            (905, "ready_at = 06:10", true),
            (215, "ops.history.ended_at = 06:10", true),
            (150, "ended_at > 149", true),
        ] {
            let job = json!({ "ended_at": at, "ready_at": at, "ops": [{ "history": [{ "ended_at": at }] }] });
            let filter = Filter::parse_at(text, &times).unwrap_or_else(|error| panic!("{text}: {error}"));
            assert_eq!(filter.fits(&job), fits, "{text} at {at}");
        }

        assert!(!Filter::parse_at("ended_at > yesterday", &times).unwrap().fits(&json!({ "ended_at": null })));
        for text in ["ended_at > soon", "ended_at =~ yesterday", "attempts > yesterday"] {
            assert!(Filter::parse_at(text, &times).is_err(), "{text}");
        }
    }

    #[test]
    fn filter_on_ended_at_uses_failed_at_for_failed_job() {
        let filter = Filter::parse("ended_at > 100").unwrap();
        assert_eq!(filter.fields(), [Field::EndedAt, Field::FailedAt]);
        assert!(filter.fits(&json!({ "ended_at": null, "failed_at": 150 })));
        assert!(!filter.fits(&json!({ "ended_at": null, "failed_at": null })));
    }

    #[test]
    fn filter_on_typed_facts_selects_job() {
        let job =
            json!({ "suspended": "on_hold", "resources": { "gpu": 0.5 }, "wait_reasons": [{ "code": "on_hold" }] });
        let filter =
            Filter::parse("suspended = on_hold and resources.gpu > 0 and wait_reasons.code = on_hold").unwrap();
        assert!(filter.fits(&job));
        assert!(Filter::parse("suspended = paused").is_err());
    }

    #[test]
    fn status_compared_with_states_means_the_state() {
        let fits = |text: &str, status: &str, state: &str| {
            let job = json!({ "status": status, "state": state });
            Filter::parse(text).unwrap_or_else(|error| panic!("{text}: {error}")).fits(&job)
        };
        assert!(fits("status = failed", "buried", "failed"));
        assert!(!fits("status = failed", "buried", "on_hold"));
        assert!(fits("status in (on_hold, canceled)", "buried", "on_hold"));
        assert!(!fits("status = running", "reserved", "running"));
        assert!(fits("status in (waiting, success)", "blocked", "waiting"));
        assert!(fits("status = cancelled", "canceled", "canceled"));
    }

    #[test]
    fn filter_on_state_params_and_args_selects_job() {
        let params = json!({
            "lr": "1e-3", "batch-size": "128", "model.depth": " 9", "learning rate": 2, "id": "007", "amp": "TRUE",
            "seed": "18446744073709551615", "name": "inf",
        });
        let job = json!({
            "state": "on_hold", "index": 3, "title": "mail(to=1)", "params": params, "meta": { "id": "007" },
            "ops": [{ "args": { "order": 7 } }],
        });
        let fits = |text: &str| Filter::parse(text).unwrap_or_else(|error| panic!("{text}: {error}")).fits(&job);

        for text in [
            "state = on_hold and state = on-hold and state in (failed, 'on hold') and state != failed",
            "index >= 3 and title =~ \"^mail\" and args.order = 7",
            "params.lr = 0.001 and params.lr < 0.01 and params.batch-size > 64 and params.model.depth < 10",
            "params.\"learning rate\" = 2 and params.id = 7 and params.id = '007' and params.amp = true",
            "params.seed = 18446744073709551615 and params.other = null and params.a.b = null",
        ] {
            assert!(fits(text), "{text}");
        }

        for text in [
            "state = failed",
            "params.id = '7'",
            "meta.id = 7",
            "params.name > 1",
            "params.seed = 18446744073709551614",
        ] {
            assert!(!fits(text), "{text}");
        }
    }

    #[test]
    fn search_is_a_filter_only_if_it_compares_a_field() {
        for text in ["result.loss<0.5", "not (args.to = x)", "state in (failed)", "state =", "prority = 3", "f1>=0.9"] {
            assert!(Filter::is_meant_by(text), "{text}");
        }
        for text in ["DAY=1 ./load", "name in use", "state", "--queue=etl", "sort < input", "not found", ""] {
            assert!(!Filter::is_meant_by(text), "{text}");
        }
    }

    #[test]
    fn filter_lists_referenced_fields() {
        let filter = Filter::parse("needs.cores > 1 and name = x or name = y").unwrap();
        assert_eq!(filter.fields(), [Field::Name, Field::Needs]);
    }

    #[test]
    fn syntax_errors_report_position_and_cause() {
        for (text, message) in [
            ("", "at character 1: expected a comparison"),
            ("status", "at character 7: expected an operator"),
            ("status ~ 3", "at character 8: expected an operator"),
            ("status =", "at character 9: expected a value"),
            ("status in queued", "at character 11: expected a list"),
            ("(queue = a", "at character 11: expected `)`"),
            ("name = \"a", "at character 10: expected the closing quote"),
            ("queue = a queue = b", "at character 11: extra text"),
            ("queue = a and", "at character 14: expected a comparison"),
            ("colour = red", "`colour` is no field of a job"),
            ("order = 7", "try result.order, params.order, args.order or meta.order"),
            ("loss < 0.5", "try result.loss"),
            ("command = ls", "use ops.args.argv or ops.args.shell"),
            ("prority = 3", "did you mean `priority`?"),
            ("name =~ \"(\"", "invalid regular expression"),
        ] {
            let error = Filter::parse(text).map(|_| ()).expect_err(text);
            assert_eq!(error.matches("expected").count(), message.matches("expected").count(), "{text}: {error}");
            assert!(error.contains(message), "{text}: {error}");
        }

        assert!(Filter::parse(&"(".repeat(100)).is_err());
        assert!(Filter::parse(&format!("{} id = 1", "NOT ".repeat(100))).is_err_and(|error| error.contains("deep")));
        assert!(Filter::parse(&format!("name = {}", "x".repeat(5000))).is_err());
    }

    /// Parentheses that are quoted or side by side must not add to the nesting depth.
    #[test]
    fn nesting_depth_counts_only_nested_parentheses() {
        let notes: Vec<_> = (0..60).map(|number| format!("\"(note-{number}\"")).collect();
        let names = format!("name in ({})", notes.join(", "));
        let beside = vec!["not (id != 2)"; 60].join(" or ");
        for text in [names, beside, format!("{}id = 1{}", "(".repeat(50), ")".repeat(50))] {
            assert!(Filter::parse(&text).is_ok(), "{text}");
        }
    }

    /// Without the error, these comparisons would silently match nothing.
    #[test]
    fn unsatisfiable_comparison_is_rejected_with_valid_values() {
        for (text, message) in [
            ("attempts > many", "`attempts` cannot be `many`; expected a number, with = "),
            ("attempts = \"3\"", "`attempts` cannot be `\"3\"`; expected a number"),
            ("exit_code in (1, fail)", "`exit_code` cannot be `fail`; expected a number"),
            ("id = null", "`id` is never null; expected a number"),
            ("exit_code < null", "cannot order by null; compare `exit_code` with null by using = or !="),
            (
                "received_at > 2026-11-20",
                "`received_at` cannot be `2026-11-20`; expected a time, such as yesterday, 06:10, 2h",
            ),
            ("needs.cores = all", "`needs.cores` cannot be `all`; expected a number"),
            ("needs = 3", "`needs` cannot be `3`; expected a nested field: needs.cores, needs.ram_mb, "),
            ("needs.gpus > 1", "there is no `gpus` in `needs`; there are needs.cores, "),
            ("ops.history.code = 1", "there is no `code` in `ops.history`; there are ops.history.attempt, "),
            ("queue.name = x", "`queue` has no nested fields; remove `.name`"),
            ("meta = etl", "`meta` cannot be `etl`; expected a nested field, as in meta.NAME = x"),
            ("priority < urgent", "`priority` cannot be `urgent`; expected a number or one of very-high, high, "),
            ("archived = yes", "`archived` cannot be `yes`; expected true or false"),
            ("archived > false", "cannot order by `archived`; expected true or false"),
            ("status = bogus", "`bogus`; expected one of queued, "),
            ("name = x or status in (running, Running)", "`status` cannot be `Running`; expected one of "),
            ("status in (queued, on-hold)", "`status` cannot be `on-hold`; use state = on_hold"),
            ("state = queued", "`state` cannot be `queued`; expected one of waiting, "),
            ("status != 5", "`status` cannot be `5`; expected one of "),
            ("status < running", "cannot order by `status`; expected one of "),
            ("on_failure = retry", "`on_failure` cannot be `retry`; expected one of bury, error"),
            ("attempts =~ 1", "=~ and !~ apply only to text; `attempts`: expected a number"),
            ("not archived !~ t", "=~ and !~ apply only to text; `archived`: expected true or false"),
        ] {
            let error = Filter::parse(text).map(|_| ()).expect_err(text);
            assert!(error.contains(message), "{text}: {error}");
        }
    }
}
