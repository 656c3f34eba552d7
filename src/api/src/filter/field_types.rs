//! Checks a comparison against the type of its field.
//!
//! A comparison that no job can satisfy is a mistake, such as comparing a number with a word or using an unknown
//! status. An empty result would hide the mistake, so the filter is rejected with a message that lists the valid
//! options.

use raftq_types::job::{JobState, Status};
use serde_json::{Number, Value};

use super::grammar::{Literal, Operator};
use crate::{
    Field,
    messages::field_type::{FieldType, ValueKind},
    parse_priority, statuses_meant,
};

/// A field, or a nested field, with the name that was typed.
pub struct TypedField<'n> {
    name: &'n str,
    shape: FieldType,
}

impl<'n> TypedField<'n> {
    /// `path` is the part of the name after the field's own name.
    pub fn find(name: &'n str, field: Field, path: &[String]) -> Result<Self, String> {
        let mut found = field.field_type();
        // If a field is optional, all fields nested in it are optional too.
        for (depth, part) in path.iter().enumerate() {
            let inner = match found.kind {
                ValueKind::Object(parts) => {
                    parts().into_iter().find(|(known, _)| known == part).map(|(_, shape)| shape)
                }
                ValueKind::UserObject | ValueKind::Any => Some(FieldType::nullable(ValueKind::Any)),
                _ => None,
            };
            let inner = inner.ok_or_else(|| unknown_subfield_message(name, depth, part, found))?;
            found = FieldType { kind: inner.kind, optional: found.optional || inner.optional };
        }
        Ok(Self { name, shape: found })
    }

    /// Returns whether the field refers to the future, or `None` if it is not a time.
    pub fn is_future_time(&self) -> Option<bool> {
        match self.shape.kind {
            ValueKind::Time { is_future } => Some(is_future),
            _ => None,
        }
    }

    /// Returns the statuses that a word matches, if the field is a status.
    pub fn statuses(&self, literal: &Literal) -> Option<Vec<Value>> {
        let statuses = matches!(self.shape.kind, ValueKind::Status).then(|| statuses_meant(literal.text()))?;
        (!statuses.is_empty()).then(|| statuses.into_iter().map(|status| status.name().into()).collect())
    }

    /// Converts the literal to JSON. Fails if no job can have the value, or if `operator` does not apply to it.
    pub fn operand(&self, operator: Operator, literal: &Literal) -> Result<Value, String> {
        let name = self.name;
        if is_pattern(operator) {
            return if self.is_text() { Ok(literal.text().into()) } else { Err(self.no_pattern_message()) };
        }
        let is_null = matches!(literal, Literal::Bare(word) if word == "null");
        match (is_order(operator), is_null) {
            (true, true) => Err(format!("cannot order by null; compare `{name}` with null by using = or !=")),
            (true, false) if !self.is_ordered() => Err(self.unordered_message()),
            (false, true) if self.shape.optional => Ok(Value::Null),
            (false, true) => Err(format!("`{name}` is never null; {}", self.expected_values())),
            (_, false) => self.interpret(literal).ok_or_else(|| self.type_mismatch_message(literal)),
        }
    }

    fn interpret(&self, literal: &Literal) -> Option<Value> {
        let text = literal.text();
        let is_bare = matches!(literal, Literal::Bare(_));
        match self.shape.kind {
            ValueKind::Number | ValueKind::Time { .. } => parse_number(text).filter(|_| is_bare),
            ValueKind::Priority => {
                parse_number(text).or_else(|| parse_priority(text).ok().map(|priority| priority.0.into()))
            }
            ValueKind::Bool => text.parse::<bool>().ok().filter(|_| is_bare).map(Value::Bool),
            ValueKind::Text => Some(text.into()),
            ValueKind::State => JobState::parse(text).map(|state| state.name().into()),
            ValueKind::Status => statuses_meant(text).first().map(|_| text.into()),
            ValueKind::Keyword(words) => words.contains(&text).then(|| text.into()),
            ValueKind::Object(_) | ValueKind::UserObject => None,
            ValueKind::Any if is_bare => {
                parse_number(text).or_else(|| text.parse().ok().map(Value::Bool)).or(Some(text.into()))
            }
            ValueKind::Any => Some(text.into()),
        }
    }

    fn is_text(&self) -> bool {
        matches!(
            self.shape.kind,
            ValueKind::Text
                | ValueKind::State
                | ValueKind::Status
                | ValueKind::Keyword(_)
                | ValueKind::UserObject
                | ValueKind::Any
        )
    }

    fn is_ordered(&self) -> bool {
        matches!(
            self.shape.kind,
            ValueKind::Number | ValueKind::Time { .. } | ValueKind::Priority | ValueKind::Text | ValueKind::Any
        )
    }

    fn type_mismatch_message(&self, literal: &Literal) -> String {
        let typed = match literal {
            Literal::Quoted(text) => format!("\"{text}\""),
            Literal::Bare(text) => text.clone(),
        };
        let hint = match JobState::parse(literal.text()).filter(|_| self.name == Field::Status.name()) {
            Some(state) => format!("use state = {}", state.name()),
            None => self.expected_values(),
        };
        format!("`{}` cannot be `{typed}`; {hint}", self.name)
    }

    fn unordered_message(&self) -> String {
        format!("cannot order by `{}`; {}", self.name, self.expected_values())
    }

    pub fn no_pattern_message(&self) -> String {
        format!("=~ and !~ apply only to text; `{}`: {}", self.name, self.expected_values())
    }

    /// What the field can be compared with, for messages.
    fn expected_values(&self) -> String {
        let name = self.name;
        match self.shape.kind {
            ValueKind::Number => "expected a number, with = != < <= > >= or in".to_owned(),
            ValueKind::Time { .. } => {
                "expected a time, such as yesterday, 06:10, 2h, 2026-12-24, or milliseconds since 1970".to_owned()
            }
            ValueKind::Priority => {
                "expected a number or one of very-high, high, normal, low, very-low, with = != < <= > >= or in"
                    .to_owned()
            }
            ValueKind::Bool => "expected true or false, with = or !=".to_owned(),
            ValueKind::Text => "expected a word or \"text\"".to_owned(),
            ValueKind::State => one_of(&JobState::ALL.map(JobState::name)),
            ValueKind::Status => one_of(&Status::ALL.map(Status::name)),
            ValueKind::Keyword(words) => one_of(words),
            ValueKind::Object(parts) => format!("expected a nested field: {}", inside(name, &parts())),
            ValueKind::UserObject => {
                format!("expected a nested field, as in {name}.NAME = x, or a match on the JSON text with =~")
            }
            ValueKind::Any => "expected a number, a word or \"text\"".to_owned(),
        }
    }
}

fn one_of(words: &[&str]) -> String {
    format!("expected one of {}, with = != =~ !~ or in", words.join(", "))
}

fn inside(name: &str, parts: &[(&str, FieldType)]) -> String {
    parts.iter().map(|(part, _)| format!("{name}.{part}")).collect::<Vec<_>>().join(", ")
}

fn unknown_subfield_message(name: &str, depth: usize, part: &str, around: FieldType) -> String {
    let outer = name.split('.').take(depth + 1).collect::<Vec<_>>().join(".");
    match around.kind {
        ValueKind::Object(parts) => {
            format!("there is no `{part}` in `{outer}`; there are {}", inside(&outer, &parts()))
        }
        _ => format!("`{outer}` has no nested fields; remove `.{part}`"),
    }
}

pub fn parse_number(text: &str) -> Option<Value> {
    let whole = text.parse().ok().and_then(Number::from_i128);
    whole.or_else(|| Number::from_f64(text.parse().ok()?)).map(Value::Number)
}

pub fn is_pattern(operator: Operator) -> bool {
    matches!(operator, Operator::Matches | Operator::MatchesNot)
}

fn is_order(operator: Operator) -> bool {
    matches!(operator, Operator::Less | Operator::LessOrEqual | Operator::Greater | Operator::GreaterOrEqual)
}
