//! Searches for plain words in the labels and values that a submitter attached to a job. Environment variables are not
//! searched, because a reader could use the search to guess the secrets in them.

use std::{borrow::Cow, collections::BTreeMap, sync::LazyLock};

use raftq_types::job::{Json, OpSpec, Payload, Spec};
use regex::{Regex, RegexBuilder};
use serde_json::{Value, value::RawValue};

use crate::spec::{exec_args::ExecArgs, op_args::command_of};

#[derive(Clone, Debug)]
pub struct Words(Vec<Regex>);

/// Enough for a pasted command. More words make a search slow.
const WORDS_MAX: usize = 100;
/// A phrase in quotes, or a word. Quotes within a word, as in `"id":7`, are part of the word.
static TERM: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r#"(?:"([^"]+)"|'([^']+)'|(\S+))(?:\s|$)"#).expect("the pattern is valid"));
const UUID: &str = "[[:xdigit:]]{8}(-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12}";
/// Programs generate keys and `meta`, so the rest of a token with a digest, such as a prefix, is generated too.
static IDS_IN_METADATA: LazyLock<GeneratedIds> =
    LazyLock::new(|| GeneratedIds::new(r#"[^" ]*[[:xdigit:]]{32}[^" ]*"#, 12));
/// Elsewhere, a user can search for the rest of a path, or for a commit hash as Git abbreviates it.
static IDS_IN_TEXT: LazyLock<GeneratedIds> = LazyLock::new(|| GeneratedIds::new("[[:xdigit:]]{32,}", 7));

/// UUIDs, digests and trace IDs.
struct GeneratedIds {
    pattern: Regex,
    /// A shorter word would occur in some job's ID by chance.
    match_bytes_min: usize,
}

impl Words {
    /// Splits the text at whitespace outside quotes. Matching is case-insensitive.
    pub fn parse(text: &str) -> Result<Self, String> {
        let terms = TERM.captures_iter(text).map(|term| term.extract::<1>().1[0]);
        let words: Vec<&str> = terms.filter(|term| !term.trim().is_empty()).collect();
        if words.is_empty() || words.len() > WORDS_MAX {
            return Err(format!("expected 1 to {WORDS_MAX} words"));
        }
        let literal = |phrase: &&str| {
            let parts: Vec<String> = phrase.split_whitespace().map(regex::escape).collect();
            RegexBuilder::new(&parts.join(r"\s+")).case_insensitive(true).build()
        };
        words.iter().map(literal).collect::<Result<_, _>>().map(Self).map_err(|error| error.to_string())
    }

    /// Whether the job has each word somewhere.
    pub fn fit(&self, spec: &Spec) -> bool {
        self.fit_with(spec, "")
    }

    /// Like `fit`, but also searches the job's error.
    pub fn fit_with(&self, spec: &Spec, error: &str) -> bool {
        let mut texts: Vec<Cow<'_, str>> = labels(spec).chain([error]).map(Cow::Borrowed).collect();
        texts.extend(spec.params.iter().flat_map(json_texts));
        texts.extend(spec.ops.iter().flat_map(input));
        if self.0.iter().any(|word| word.as_str().contains('=')) {
            texts.extend(spec.params.iter().flat_map(parameter_labels));
        }

        let key = spec.unique.as_deref().unwrap_or_default();
        let meta: Vec<Cow<'_, str>> = spec.meta.iter().flat_map(json_texts).collect();
        self.0.iter().all(|word| {
            texts.iter().any(|text| IDS_IN_TEXT.is_deliberate_match(word, text))
                || meta
                    .iter()
                    .map(|text| &**text)
                    .chain([key])
                    .any(|text| IDS_IN_METADATA.is_deliberate_match(word, text))
        })
    }
}

fn labels(spec: &Spec) -> impl Iterator<Item = &str> {
    // The default tenant is the submitter, whose name would match all of that user's jobs.
    let tenant = spec.tenant.as_deref().filter(|tenant| Some(*tenant) != spec.submitted_by.as_deref());
    let single =
        [Some(&*spec.queue), spec.name.as_deref(), spec.batch_name.as_deref(), spec.comment.as_deref(), tenant];

    single
        .into_iter()
        .flatten()
        .chain(spec.key.iter().map(|key| &*key.name))
        .chain(spec.groups.iter().map(|group| &**group))
        .chain(spec.limits.iter().map(|(name, _)| &**name))
        .chain(spec.resources.keys().map(|name| &**name))
        .chain(spec.reasons.iter().map(|reason| &*reason.text))
        .chain(spec.ops.iter().map(|op| &*op.kind))
}

/// Returns an op's input as the user wrote it. For a command, that is the command line, its directory and its files.
fn input(op: &OpSpec) -> Vec<Cow<'_, str>> {
    if let Some(ExecArgs { argv, shell, cwd, stdin_file, stdout_file, stderr_file, .. }) = command_of(op) {
        let others = [shell, cwd, stdin_file, stdout_file, stderr_file].into_iter().flatten();
        return argv.map(|words| words.join(" ")).into_iter().chain(others).map(Cow::Owned).collect();
    }

    match &op.payload {
        Payload::Text(text) => vec![Cow::Borrowed(&**text)],
        Payload::Binary(bytes) => std::str::from_utf8(bytes).into_iter().map(Cow::Borrowed).collect(),
        Payload::Args(json) => json_texts(json),
    }
}

/// Returns the JSON text, and its decoded strings if any has an escape. Many encoders escape all non-ASCII letters.
fn json_texts(json: &Json) -> Vec<Cow<'_, str>> {
    let mut texts = vec![Cow::Borrowed(&*json.0)];
    if !json.0.contains('\\') {
        return texts;
    }

    let mut pending: Vec<Value> = serde_json::from_str::<Value>(&json.0).into_iter().collect();
    while let Some(value) = pending.pop() {
        match value {
            Value::String(text) => texts.push(Cow::Owned(text)),
            Value::Array(items) => pending.extend(items),
            Value::Object(fields) => {
                pending.extend(fields.into_iter().flat_map(|(name, value)| [Value::String(name), value]));
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }
    texts
}

/// Returns each parameter as a list of jobs shows it, such as `lr=0.1`.
fn parameter_labels(params: &Json) -> Vec<Cow<'_, str>> {
    let fields: BTreeMap<String, &RawValue> = serde_json::from_str(&params.0).unwrap_or_default();
    let label = |(name, value): (String, &RawValue)| {
        let text: String = serde_json::from_str(value.get()).unwrap_or_else(|_| value.get().to_owned());
        Cow::Owned(format!("{name}={text}"))
    };
    fields.into_iter().map(label).collect()
}

impl GeneratedIds {
    fn new(digest: &str, match_bytes_min: usize) -> Self {
        Self { pattern: Regex::new(&format!("{digest}|{UUID}")).expect("the pattern is valid"), match_bytes_min }
    }

    /// Returns whether the word is in the text, other than by chance.
    fn is_deliberate_match(&self, word: &Regex, text: &str) -> bool {
        let Some(found) = word.find(text) else { return false };
        found.len() >= self.match_bytes_min || word.is_match(&self.pattern.replace_all(text, " "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_finds_parameter_by_its_label() {
        let spec = Spec { params: Some(Json(r#"{"lr": 1e-3, "model": "small"}"#.into())), ..Spec::of_ops(Vec::new()) };
        let fit = |text: &str| Words::parse(text).expect("the search is valid").fit(&spec);
        assert!(fit("lr=1e-3 model=small"));
        assert!(!fit("lr=small"));
    }

    #[test]
    fn search_ignores_chance_matches_in_generated_ids() {
        let meta = r#"{"traceparent": "00-4bf92f3577b34da6a3ce410d0e0e4736-00f067aa0ba902b7-01",
                       "request": "123e4567-e89b-5031-a456-426614174000", "customer": "acme-7781"}"#;
        let spec = Spec { meta: Some(Json(meta.into())), ..Spec::of_ops(Vec::new()) };

        for (word, is_found) in [
            ("410", false),
            ("902", false),
            ("5031", false),
            ("778", true),
            ("4bf92f3577b34da6a3ce410d0e0e4736", true),
            ("123e4567-e89b-5031-a456-426614174000", true),
        ] {
            assert_eq!(Words::parse(word).unwrap().fit(&spec), is_found, "{word}");
        }
    }

    #[test]
    fn search_ignores_chance_matches_in_ids_of_the_input_and_error() {
        let params = r#"{"path": "/builds/9fceb02d0ae598e95dc970b74767f19372d61af8/report.csv"}"#;
        let spec = Spec { params: Some(Json(params.into())), ..Spec::of_ops(Vec::new()) };
        let error = "status 503 for request 123e4567-e89b-4101-a456-426614174000";

        for (word, is_found) in
            [("410", false), ("970", false), ("503", true), ("report", true), ("9fceb02", true), ("123e4567", true)]
        {
            assert_eq!(Words::parse(word).unwrap().fit_with(&spec, error), is_found, "{word}");
        }
    }

    #[test]
    fn search_requires_each_word_in_user_supplied_fields() {
        let args = r#"{"argv": ["./load", "--day", "a\"b"], "env": {"SECRET": "x"}}"#;
        let op = OpSpec {
            kind: "exec".into(),
            payload: Payload::Args(Json(args.into())),
            priority: None,
            depends: Vec::new(),
        };
        let spec = Spec { name: Some("Nightly".into()), queue: "etl".into(), ..Spec::of_ops(vec![op]) };
        let fit = |text: &str| Words::parse(text).expect("the search is valid").fit(&spec);

        assert!(fit("nightly LOAD"));
        assert!(fit("a\"b etl"));
        assert!(fit("./load"));
        assert!(fit("exec"));
        assert!(fit("\"./load  --day\" 'etl'"));
        assert!(fit(&"load ".repeat(11)));
        assert!(!fit("\"--day ./load\""));

        let words = Words::parse("nightly refused").expect("the search is valid");
        assert!(!words.fit(&spec));
        assert!(words.fit_with(&spec, "Connection refused"));

        assert!(!fit("nightly mail"));
        assert!(!fit("argv"));
        assert!(!fit("SECRET"));
        assert!(!fit("l.ad"));
        assert!(Words::parse("  ").is_err());
        assert!(Words::parse(&"a ".repeat(WORDS_MAX + 1)).is_err());
    }
}
