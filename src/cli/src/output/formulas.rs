//! Keeps a spreadsheet from evaluating an exported cell.
//!
//! A spreadsheet can split a line at another separator than ours, such as the semicolon in many locales, so the text
//! after each separator is guarded too. After a comma, only `=` is guarded, to keep lists of numbers intact.

/// The characters with which a spreadsheet starts a formula, including their full-width forms.
const FORMULA_PREFIXES: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];
const SEPARATORS: [char; 5] = [',', ';', '\t', '\n', '\r'];

/// Puts an apostrophe before text that a spreadsheet would evaluate. Quoting does not prevent that.
pub fn neutralize(text: &str) -> String {
    let mut guarded = String::with_capacity(text.len());
    for part in text.split_inclusive(SEPARATORS) {
        if needs_guard(&guarded, part, part.len() == text.len()) {
            guarded.push('\'');
        }
        guarded.push_str(part);
    }
    guarded
}

/// Returns whether the cell's last apostrophe is where [`neutralize`] adds one. No such apostrophe closes a quotation.
pub fn looks_neutralized(text: &str) -> bool {
    text.rsplit_once('\'').is_some_and(|(before, rest)| {
        let is_whole_cell = before.is_empty();
        (is_whole_cell || before.ends_with(SEPARATORS)) && needs_guard(before, rest, is_whole_cell)
    })
}

fn needs_guard(before: &str, part: &str, is_whole_cell: bool) -> bool {
    let is_ignored = |letter: char| letter.is_whitespace() || letter.is_control() || letter == '"';
    let content = part.trim_start_matches(is_ignored);
    let prefixes = if before.ends_with(',') { &FORMULA_PREFIXES[..1] } else { &FORMULA_PREFIXES[..] };
    content.starts_with(prefixes) && !(is_whole_cell && is_number(part.trim()))
}

/// Rust also parses words such as `-inf`, which a spreadsheet takes for a formula.
fn is_number(text: &str) -> bool {
    text.ends_with(|letter: char| letter.is_ascii_digit()) && text.parse::<f64>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neutralize_formulas_keeps_numbers() {
        for text in ["-5", "-1.5e-3", "+7", "a-b", "x=1", "[1,-2]", "ann@example.org", ""] {
            assert_eq!(neutralize(text), text);
        }
        for text in ["=1+1", "-2+3", "-1,+A1", "+A1", "@SUM(A1)", "-inf", " =1", "＝1", "--lr", "\"=1"] {
            assert_eq!(neutralize(text), format!("'{text}"));
        }
        assert_eq!(neutralize("a;-b\n@c,=d\t=e"), "a;'-b\n'@c,'=d\t'=e");
    }

    #[test]
    fn recognize_neutralized_text_ignores_quotations() {
        for text in ["--lr 0.1", "=A1", "a;-b", "-a;-b"] {
            assert!(looks_neutralized(&neutralize(text)), "{text}");
        }
        for text in ["'--lr 0.1'", "'-a,b' c", "5'-end", "'-5", "'x", "--lr"] {
            assert!(!looks_neutralized(text), "{text}");
        }
    }
}
