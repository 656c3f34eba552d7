//! Searches for plain words in a job's name, queue, groups, payload, parameters or error. For most jobs, the search reads only the
//! spec.

use raftq_types::job::{OpSpec, Payload, Spec};
use regex::{Regex, RegexBuilder};

use crate::spec::exec_args::ExecArgs;

#[derive(Clone, Debug)]
pub struct Words(Vec<Regex>);

/// More words make a search slow, and never find more.
const WORDS_MAX: usize = 10;

impl Words {
    /// Splits the text at whitespace. Matching is case-insensitive.
    pub fn parse(text: &str) -> Result<Self, String> {
        let words: Vec<&str> = text.split_whitespace().collect();
        if words.is_empty() || words.len() > WORDS_MAX {
            return Err(format!("expected 1 to {WORDS_MAX} words"));
        }
        let literal = |word: &&str| RegexBuilder::new(&regex::escape(word)).case_insensitive(true).build();
        words.iter().map(literal).collect::<Result<_, _>>().map(Self).map_err(|error| error.to_string())
    }

    /// Whether the job has each word somewhere.
    pub fn fit(&self, spec: &Spec) -> bool {
        self.fit_with(spec, "")
    }

    /// Like `fit`, but also searches the job's error.
    pub fn fit_with(&self, spec: &Spec, error: &str) -> bool {
        let groups = spec.groups.iter().map(|group| &**group);
        let mut texts: Vec<&str> = [&*spec.queue].into_iter().chain(spec.name.as_deref()).chain(groups).collect();
        let inputs: Vec<String> = spec.ops.iter().flat_map(input).collect();
        texts.extend(spec.ops.iter().map(|op| &*op.kind).chain(spec.params.as_ref().map(|params| &*params.0)));
        texts.extend(inputs.iter().map(String::as_str).chain([error]));
        self.0.iter().all(|word| texts.iter().any(|text| word.is_match(text)))
    }
}

/// Returns an op's input as the user wrote it. For a command, that is the command line and its directory.
fn input(op: &OpSpec) -> Vec<String> {
    match &op.payload {
        Payload::Text(text) => vec![text.to_string()],
        Payload::Binary(_) => Vec::new(),
        Payload::Args(json) => match serde_json::from_str::<ExecArgs>(&json.0) {
            Ok(ExecArgs { argv, shell, cwd, .. }) => argv.into_iter().flatten().chain(shell).chain(cwd).collect(),
            Err(_) => vec![json.0.to_string()],
        },
    }
}

#[cfg(test)]
mod tests {
    use raftq_types::job::Json;

    use super::*;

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
        let fit = |text: &str| Words::parse(text).expect("words").fit(&spec);
        assert!(fit("nightly LOAD") && fit("a\"b etl") && fit("./load") && fit("exec"));
        let words = Words::parse("nightly refused").expect("words");
        assert!(!words.fit(&spec) && words.fit_with(&spec, "Connection refused"));
        assert!(!fit("nightly mail") && !fit("argv") && !fit("SECRET") && !fit("l.ad"));
        assert!(Words::parse("  ").is_err() && Words::parse(&"a ".repeat(11)).is_err());
    }
}
