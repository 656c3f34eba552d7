//! Accepts the numbers that Python and JavaScript write for a diverged computation, although JSON lacks them.

pub const WARNING: &str = "the result contains NaN or Infinity, which JSON cannot express; raftq stored null instead";
const WORDS: [&str; 3] = ["NaN", "Infinity", "-Infinity"];

/// Replaces these numbers outside strings with `null`. Returns `None` if there are none.
pub fn replace_with_null(json: &str) -> Option<String> {
    let mut replaced = String::new();
    let mut copied = 0;
    let mut in_string = false;
    let mut is_escaped = false;

    for (at, char) in json.char_indices() {
        if in_string {
            in_string = is_escaped || char != '"';
            is_escaped = !is_escaped && char == '\\';
        } else if char == '"' {
            in_string = true;
        } else if let Some(word) = WORDS.iter().find(|word| at >= copied && json[at..].starts_with(**word)) {
            replaced.push_str(&json[copied..at]);
            replaced.push_str("null");
            copied = at + word.len();
        }
    }
    (copied > 0).then(|| replaced + &json[copied..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replace_non_finite_numbers_leaves_strings_unchanged() {
        let json = r#"{"NaN": NaN, "a\"NaN\\": [-Infinity,Infinity, -1]}"#;
        assert_eq!(replace_with_null(json).as_deref(), Some(r#"{"NaN": null, "a\"NaN\\": [null,null, -1]}"#));
        assert_eq!(replace_with_null(r#"["NaN"]"#), None);
    }
}
