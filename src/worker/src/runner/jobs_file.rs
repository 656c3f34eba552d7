//! Parses the job specs in a command's jobs file. Specs can be one per line, pretty-printed as by `jq`, or in an array.

use raftq_api::json;
use serde_json::value::RawValue;

/// Returns the text of each spec. An error includes the line number and the cause.
pub fn split_specs(text: &str) -> Result<Vec<String>, String> {
    let mut specs = Vec::new();
    let values = serde_json::Deserializer::from_str(text).into_iter::<&RawValue>();
    for value in values {
        let value = value.map_err(|error| describe_syntax_error(text, &error))?.get();
        if value.starts_with('[') {
            let list: Vec<&RawValue> = serde_json::from_str(value).map_err(|error| error.to_string())?;
            specs.extend(list.into_iter().map(|spec| spec.get().to_owned()));
        } else {
            specs.push(value.to_owned());
        }
    }
    Ok(specs)
}

/// Explains why this text is not valid JSON.
pub fn describe_syntax_error(text: &str, error: &serde_json::Error) -> String {
    let mistake = json::explain(text, error);
    format!("line {}: this is not JSON: {}", mistake.line, mistake.what)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn specs_parse_in_every_format() {
        for (text, expect) in [
            ("{}\n\n{\"a\":1}\r\n", &["{}", "{\"a\":1}"][..]),
            ("{\n  \"a\": 1\n}\n{}\n", &["{\n  \"a\": 1\n}", "{}"]),
            ("[{},\n {\"a\":1}]\n{}", &["{}", "{\"a\":1}", "{}"]),
            (" \n[]\n", &[]),
        ] {
            assert_eq!(
                split_specs(text).as_deref(),
                Ok(expect.iter().map(|spec| (*spec).to_owned()).collect::<Vec<_>>()).as_deref()
            );
        }
    }

    #[test]
    fn errors_report_line_number() {
        for (text, expect) in [
            ("{}\n{\"a\":1,}\n", "line 2: this is not JSON: trailing comma after the last entry"),
            ("{}\nls -l\n", "line 2: this is not JSON: invalid value `ls`"),
            ("{}\n{\"a\"\n", "line 2: this is not JSON: unexpected end of input"),
        ] {
            let message = split_specs(text).unwrap_err();
            assert!(message.starts_with(expect), "{message}");
        }
    }
}
