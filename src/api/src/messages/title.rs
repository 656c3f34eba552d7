//! A job's title: one short line that says what the job does, such as `send_mail("ann", …)` or `make -j4`.
//!
//! A payload can have a megabyte, and a list has a thousand titles. This module therefore reads only the beginning of a
//! payload, which a JSON parser would reject as incomplete. It relies on the submission having validated the JSON.

use raftq_types::job::{KIND_PYTHON, KIND_SLEEP, OpSpec, Payload, Spec, is_command};

use super::arguments::is_secret;
use crate::spec::{exec_args::format_command_line, to_model::KIND_BODY};

const TITLE_CHARS_MAX: usize = 200;
/// A call shows no further argument after this many characters.
const ARGUMENTS_CHARS_MAX: usize = 80;
const STRING_CHARS_MAX: usize = 40;
const NESTING_MAX: usize = 2;
/// How much of a payload is read.
const PAYLOAD_BYTES_MAX: usize = 8 << 10;
/// The length of the longest escape sequence in JSON, which is a surrogate pair.
const ESCAPE_BYTES_MAX: usize = 12;
const ELLIPSIS: &str = "…";

/// Returns the title of a job. It contains no environment variables and no control characters.
pub fn title(spec: &Spec) -> String {
    let mut title = String::new();
    for op in &spec.ops {
        if title.chars().count() > TITLE_CHARS_MAX {
            break;
        }
        title += if title.is_empty() { "" } else { " → " };
        title += &describe_op(op);
    }
    shorten(&title, TITLE_CHARS_MAX).replace(char::is_control, " ")
}

/// Returns the name of the application's function that jobs of this kind call. Commands, plain bodies and Python's
/// generic kind name no function.
pub fn function_name(kind: &str) -> Option<&str> {
    match kind.split_once(':') {
        Some((KIND_PYTHON, function)) => Some(function),
        _ if is_command(kind) || matches!(kind, KIND_SLEEP | KIND_BODY | KIND_PYTHON) => None,
        _ => Some(kind),
    }
}

pub fn is_python_kind(kind: &str) -> bool {
    kind.split(':').next() == Some(KIND_PYTHON)
}

fn describe_op(op: &OpSpec) -> String {
    let kind = &*op.kind;
    let json = match &op.payload {
        Payload::Args(json) => prefix(&json.0, PAYLOAD_BYTES_MAX).trim(),
        Payload::Text(text) => return format!("{kind}({})", quote(text)),
        Payload::Binary(bytes) => return format!("{kind}(<{} bytes>)", bytes.len()),
    };
    let special = match kind.split_once(':').unwrap_or((kind, "")) {
        _ if is_command(kind) => Some(describe_command(json).unwrap_or_else(|| kind.to_owned())),
        (KIND_SLEEP, "") => field(json, "seconds").map(|seconds| format!("sleep {seconds}")),
        (KIND_PYTHON, function) => describe_python_call(function, json),
        _ => None,
    };
    special.unwrap_or_else(|| match json {
        "null" => format!("{kind}()"),
        _ if json.starts_with('{') => format!("{kind}({})", join(keywords(json, "=", 0))),
        _ => format!("{kind}({})", describe_value(json, 0)),
    })
}

fn describe_command(json: &str) -> Option<String> {
    if let Some(script) = field(json, "shell").and_then(string) {
        return Some(script.lines().map(str::trim).filter(|line| !line.is_empty()).collect::<Vec<_>>().join(" "));
    }
    let words: Vec<String> = members(field(json, "argv")?).take(TITLE_CHARS_MAX).filter_map(string).collect();
    Some(format_command_line(words.iter().map(String::as_str)))
}

/// Describes `{"function": "tasks:send_mail", "args": [...], "kwargs": {...}}`.
fn describe_python_call(function_of_kind: &str, json: &str) -> Option<String> {
    let of_kind = || Some(function_of_kind.to_owned()).filter(|function| !function.is_empty());
    let function = field(json, "function").and_then(string).or_else(of_kind)?;
    let name = function.rsplit(':').next()?;
    let positional = field(json, "args").into_iter().flat_map(members).map(|value| describe_value(value, 0));
    let named = field(json, "kwargs").into_iter().flat_map(|kwargs| keywords(kwargs, "=", 0));
    Some(format!("{name}({})", join(positional.chain(named))))
}

fn keywords(object: &str, separator: &str, depth: usize) -> impl Iterator<Item = String> {
    fields(object).map(move |(name, value)| {
        let value = if is_secret(&name, value) { ELLIPSIS.to_owned() } else { describe_value(value, depth) };
        format!("{}{separator}{value}", shorten(&name, STRING_CHARS_MAX))
    })
}

fn describe_value(json: &str, depth: usize) -> String {
    let is_too_deep = depth >= NESTING_MAX;
    match json.as_bytes().first() {
        Some(b'"') => quote(&string(json).unwrap_or_default()),
        Some(b'[') if is_too_deep => format!("[{ELLIPSIS}]"),
        Some(b'{') if is_too_deep => format!("{{{ELLIPSIS}}}"),
        Some(b'[') => format!("[{}]", join(members(json).map(|member| describe_value(member, depth + 1)))),
        Some(b'{') => format!("{{{}}}", join(keywords(json, ": ", depth + 1))),
        _ => shorten(json, STRING_CHARS_MAX),
    }
}

/// Joins the first item and as many further items as fit.
fn join(items: impl Iterator<Item = String>) -> String {
    let mut joined = String::new();
    for item in items {
        if joined.is_empty() {
            joined = item;
        } else if joined.chars().count() + item.chars().count() <= ARGUMENTS_CHARS_MAX {
            joined = format!("{joined}, {item}");
        } else {
            return format!("{joined}, {ELLIPSIS}");
        }
    }
    joined
}

fn quote(text: &str) -> String {
    serde_json::Value::from(shorten(text, STRING_CHARS_MAX)).to_string()
}

fn shorten(text: &str, chars_max: usize) -> String {
    match text.chars().nth(chars_max) {
        Some(_) => text.chars().take(chars_max - 1).collect::<String>() + ELLIPSIS,
        None => text.to_owned(),
    }
}

fn prefix(text: &str, bytes_max: usize) -> &str {
    &text[..text.floor_char_boundary(bytes_max)]
}

/// Decodes a JSON string, which can be cut off anywhere.
fn string(json: &str) -> Option<String> {
    let completed = |dropped: usize| {
        let prefix = json.get(..json.len().checked_sub(dropped)?)?;
        serde_json::from_str(&format!("{prefix}{ELLIPSIS}\"")).ok()
    };
    serde_json::from_str(json).ok().or_else(|| (0..ESCAPE_BYTES_MAX).find_map(completed))
}

fn field<'j>(object: &'j str, name: &str) -> Option<&'j str> {
    fields(object).find(|(found, _)| found == name).map(|(_, value)| value)
}

fn fields(object: &str) -> impl Iterator<Item = (String, &str)> {
    members(object).filter_map(|member| {
        let (name, value) = member.split_at(find_outside_values(member, b":")?);
        Some((string(name.trim())?, value[1..].trim()))
    })
}

/// Returns the text between the commas of an array or an object.
fn members(json: &str) -> impl Iterator<Item = &str> {
    let mut rest = json.strip_prefix(['[', '{']);
    std::iter::from_fn(move || {
        let text = rest?;
        let (member, after) = text.split_at(find_outside_values(text, b",]}").unwrap_or(text.len()));
        rest = after.strip_prefix(',');
        Some(member.trim()).filter(|member| !member.is_empty())
    })
}

/// Finds the first of these bytes that is not inside a string, an array or an object.
fn find_outside_values(json: &str, wanted: &[u8]) -> Option<usize> {
    let mut depth = 0_usize;
    let mut in_string = false;
    let mut is_escaped = false;

    json.bytes().position(|byte| {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'"' => in_string = !in_string,
            _ if in_string => is_escaped = byte == b'\\',
            _ if depth == 0 && wanted.contains(&byte) => return true,
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth = depth.saturating_sub(1),
            _ => {}
        }
        false
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn title_of(spec: &str) -> String {
        title(&crate::decode::<crate::Spec>(spec.as_bytes()).and_then(crate::Spec::into_queue).expect(spec))
    }

    #[test]
    fn title_of_each_kind_reads_like_its_source() {
        for (spec, expected) in [
            (r#"{"argv": ["echo", "a b"], "env": {"KEY": "secret"}}"#, "echo 'a b'"),
            (r#"{"shell": "cd /srv &&\n  make\u001b[0m\n"}"#, "cd /srv && make [0m"),
            (r#"{"ops": [{"sleep": 1.5}, {"argv": ["true"]}]}"#, "sleep 1.5 → true"),
            (r#"{"kind": "mail"}"#, "mail()"),
            (r#"{"kind": "mail", "args": "a\"b"}"#, r#"mail("a\"b")"#),
            (r#"{"kind": "add", "args": [1, 18446744073709551615]}"#, "add([1, 18446744073709551615])"),
            (r#"{"kind": "mail", "args": { "to" : "\u00e9,]", "cc": [] }}"#, r#"mail(to="é,]", cc=[])"#),
            (r#"{"kind": "x", "args": {"a": {"b": [{"c": 1}]}, "API_Key": "k"}}"#, "x(a={b: [{…}]}, API_Key=…)"),
            (r#"{"kind": "x", "args": {"function": "f"}}"#, r#"x(function="f")"#),
            (r#"{"body": "hello\n"}"#, r#"body("hello\n")"#),
            (r#"{"body": {"base64": "AP8="}}"#, "body(<2 bytes>)"),
            (r#"{"kind": "python", "args": {"args": [1], "function": "a.b:C.run"}}"#, "C.run(1)"),
            (r#"{"kind": "python", "args": 7}"#, "python(7)"),
            (
                r#"{"kind": "python:tasks:send", "args": {"function": "tasks:send", "args": ["ann"], "kwargs": {"n": 2}}}"#,
                r#"send("ann", n=2)"#,
            ),
        ] {
            assert_eq!(title_of(spec), expected);
        }
    }

    #[test]
    fn title_of_huge_payload_is_short_wherever_it_is_cut() {
        for padding in 0..=ESCAPE_BYTES_MAX {
            let text = "x".repeat(padding) + &r"\ud83d\ude00é".repeat(2_000);
            let call = format!(r#"{{"args": ["ann", "{text}"], "function": "tasks:send_mail"}}"#);
            let title = title_of(&format!(r#"{{"kind": "python:tasks:send_mail", "args": {call}}}"#));
            assert!(title.starts_with(r#"send_mail("ann", ""#), "{title}");
            assert!(title.contains('😀'), "{title}");
            assert!(title.ends_with("…\")"), "{title}");
            assert!(title.chars().count() < 70, "{title}");
        }

        let numbers = title_of(&json!({ "kind": "sum", "args": vec![1; 100_000] }).to_string());
        assert!(numbers.starts_with("sum([1, 1, "), "{numbers}");
        assert!(numbers.ends_with(", …])"), "{numbers}");

        let command = title_of(&json!({ "argv": vec!["é"; 10_000] }).to_string());
        assert_eq!(command.chars().count(), TITLE_CHARS_MAX, "{command}");
        assert!(command.ends_with(ELLIPSIS), "{command}");
    }
}
