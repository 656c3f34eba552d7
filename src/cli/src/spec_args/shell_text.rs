//! Turns the placeholders of `--shell` into references to the row's variables (docs/reference/tables.md, Shell text).
//!
//! The shell expands a quoted variable without parsing its value, so the value stays text. The values never pass through
//! this module, which only has to know whether a placeholder is already in quotes. It rejects one in syntax for which
//! it cannot tell, or in which a shell would evaluate the value.

use std::sync::LazyLock;

use regex::Regex;

use super::placeholders::{self, SHELLS, Segment, variable_name};

/// Ends each message that rejects braces.
pub const LITERAL_BRACES: &str =
    r#"For literal braces, write \{NAME}, or inside the quotes of shell text, {''NAME} or {""NAME}"#;

/// Syntax that has its own rules for quotes, or that evaluates a value as arithmetic.
const UNSUPPORTED_SYNTAX: [&str; 6] = ["`", "<<", "((", "[[", "$[", "$'"];
/// Builtins that parse their arguments again, as `ssh` does.
const EVALUATING_BUILTINS: [&str; 2] = ["eval", "let"];
/// The words that can precede a builtin, besides assignments.
const COMMAND_PREFIXES: [&str; 12] =
    ["if", "then", "elif", "else", "while", "until", "do", "time", "command", "builtin", "!", "{"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Enclosure {
    SingleQuotes,
    DoubleQuotes,
    /// A subshell or a command substitution, in which quoting starts over.
    Parentheses,
    /// `${...}`
    Expansion,
    Comment,
}

#[derive(Default)]
struct QuoteTracker {
    open: Vec<Enclosure>,
    /// The last character. One that was escaped is stored as a letter, because it has no special meaning.
    previous: Option<char>,
    is_escaped: bool,
    unsupported: Option<&'static str>,
}

/// Replaces the placeholders. Fails if one cannot be replaced, because every row would then get the same text.
pub fn reference_columns(text: &str, columns: &[String]) -> Result<String, String> {
    let mut tracker = QuoteTracker { unsupported: evaluating_command(text), ..QuoteTracker::default() };
    let mut rewritten = String::new();

    for segment in placeholders::split_shell_text(text, columns) {
        let part = match segment {
            Segment::Literal(literal) => literal.to_owned(),
            Segment::Column(column) => tracker.reference(text, &columns[column])?,
        };
        tracker.read(&part);
        rewritten.push_str(&part);
    }
    Ok(rewritten)
}

/// Returns the text without its comments, its parts in single quotes, and everything from its first here-document on.
pub fn outside_single_quotes(text: &str) -> String {
    let mut tracker = QuoteTracker::default();
    let commands = text.split_once("<<").map_or(text, |(before, _)| before);
    let is_outside = |char: &char| {
        tracker.read(char.encode_utf8(&mut [0; 4]));
        *char == '\'' || !matches!(tracker.open.last(), Some(Enclosure::SingleQuotes | Enclosure::Comment))
    };
    commands.chars().filter(is_outside).collect()
}

/// Rejects text that leaves its work in the background. raftq would stop that work, and the job would succeed.
///
/// A background command before other work can be a server, which is meant to be stopped.
pub fn check_last_command(text: &str) -> Result<(), &'static str> {
    // Only messages and the ends of blocks follow the `&`. An unmatched quote shows that the `&` is quoted too.
    static ENDS_IN_BACKGROUND: LazyLock<Regex> = LazyLock::new(|| {
        let message = r#"echo\b([^;&|>(`"\n]|"[^(`"]*")*"#;
        Regex::new(&format!(r"[^&\\]&([\s;}})]|done|fi|esac|<\s*[^\s;]+|{message})*$"))
            .expect("the expression is valid")
    });

    // A trap can wait for the command, and the text after a here-document is unknown.
    let is_candidate = text.contains('&') && !text.contains("trap") && !text.contains("<<");
    if is_candidate && ENDS_IN_BACKGROUND.is_match(&outside_single_quotes(text)) {
        return Err(
            "the last command starts in the background, and would be stopped when the shell exits; remove the \
                    `&`, or end with `wait`",
        );
    }
    Ok(())
}

fn evaluating_command(text: &str) -> Option<&'static str> {
    let words: Vec<String> =
        text.split(|char: char| char.is_whitespace() || ";&|()".contains(char)).map(str::to_owned).collect();
    let has_word = |name: &&str| words.iter().any(|word| word.rsplit('/').next() == Some(*name));
    let nested_shell = placeholders::shell_text_position(&words).and_then(|_| SHELLS.into_iter().find(has_word));

    // The patterns of `case` have unmatched parentheses, which would appear to end a command substitution.
    let nested_case = Some("case").filter(|name| text.contains("$(") && has_word(name));
    let expanded_trap =
        words.windows(2).any(|pair| pair[0] == "trap" && pair[1].starts_with(['"', '{'])).then_some("trap");
    let programs = text.split(|char| ";&|()\n".contains(char)).filter_map(|command| {
        command.split_whitespace().find(|word| !COMMAND_PREFIXES.contains(word) && !word.contains(['=', '<', '>']))
    });
    let programs: Vec<&str> = programs.collect();
    let builtin = EVALUATING_BUILTINS.into_iter().find(|name| programs.contains(name));
    builtin.or(Some("ssh").filter(has_word)).or(nested_shell).or(nested_case).or(expanded_trap)
}

impl QuoteTracker {
    fn reference(&self, text: &str, column: &str) -> Result<String, String> {
        let variable = variable_name(column);
        let literal = format!("{{{column}}}");
        if self.is_escaped || self.previous == Some('$') || self.open.last() == Some(&Enclosure::Comment) {
            return Ok(literal);
        }

        let place = match (self.unsupported, self.open.last()) {
            _ if placeholders::has_word(text, &variable) => "in shell text that also uses its variable".to_owned(),
            (Some(syntax), _) => format!("in shell text that uses {syntax}"),
            (None, Some(Enclosure::SingleQuotes)) => "in single quotes".to_owned(),
            _ if self.open.contains(&Enclosure::Expansion) => "inside ${...}".to_owned(),
            (None, Some(Enclosure::DoubleQuotes)) => return Ok(format!("${{{variable}}}")),
            (None, _) => return Ok(format!("\"${{{variable}}}\"")),
        };
        // This is the syntax of formats, as in `curl -w '%{url}'`.
        if self.previous == Some('%') {
            return Ok(literal);
        }
        Err(format!("cannot replace `{literal}` {place}; read the variable {variable} instead. {LITERAL_BRACES}"))
    }

    fn read(&mut self, text: &str) {
        for (offset, char) in text.char_indices() {
            if std::mem::take(&mut self.is_escaped) {
                self.previous = Some('x');
                continue;
            }
            if !matches!(self.open.last(), Some(Enclosure::SingleQuotes | Enclosure::Comment)) {
                let syntax = UNSUPPORTED_SYNTAX.into_iter().find(|syntax| text[offset..].starts_with(syntax));
                self.unsupported = self.unsupported.or(syntax);
            }
            self.read_char(char);
            self.previous = Some(char);
        }
    }

    fn read_char(&mut self, char: char) {
        use Enclosure::{Comment, DoubleQuotes, Expansion, Parentheses, SingleQuotes};

        let innermost = self.open.last().copied();
        let is_unquoted = matches!(innermost, None | Some(Parentheses));
        let follows_dollar = self.previous == Some('$');
        let starts_word = self.previous.is_none_or(|previous| previous.is_whitespace() || ";&|(".contains(previous));

        match (innermost, char) {
            (Some(SingleQuotes), '\'')
            | (Some(DoubleQuotes), '"')
            | (Some(Parentheses), ')')
            | (Some(Expansion), '}')
            | (Some(Comment), '\n') => {
                self.open.pop();
            }
            (Some(SingleQuotes | Comment), _) => {}
            (_, '\\') => self.is_escaped = true,
            (_, '"') => self.open.push(DoubleQuotes),
            (_, '\'') if innermost != Some(DoubleQuotes) => self.open.push(SingleQuotes),
            (_, '(') if is_unquoted || follows_dollar => self.open.push(Parentheses),
            (_, '{') if follows_dollar => self.open.push(Expansion),
            (_, '#') if is_unquoted && starts_word => self.open.push(Comment),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn reference_column_in_any_supported_position_yields_one_unchanged_word() {
        const VALUE: &str = "a  * 'b' \"c\" $(echo d) `echo e`; \\";
        for (text, expected) in [
            ("trap 'true' EXIT; printf '<%s>' {v}.bam", "<V.bam>"),
            ("printf '<%s>' --mode eval {v}", "<--mode><eval><V>"),
            (r#"printf '<%s>' "{""v}" {v}"#, "<{v}><V>"),
            (r#"printf '<%s>' "it's {v}" \"{v}"#, "<it's V><\"V>"),
            (r#"printf '<%s>' "$(printf %s {v} "({v})") {v}""#, "<V(V) V>"),
            ("# it's {v}\n(printf '<%s>' '[[$' {v})", "<[[$><V>"),
            (r"v=1; printf '<%s>' ${v} \{v} {w} \${v}", "<1><{v}><{w}><$V>"),
            (r#"printf '<%s>' '{''v}' '%{v}' "$RAFTQ_PARAM_v""#, "<{v}><%{v}><V>"),
        ] {
            let script = reference_columns(text, &["v".to_owned()]).expect(text);
            let output = Command::new("sh").args(["-c", &script]).env("RAFTQ_PARAM_v", VALUE).output().unwrap();
            assert_eq!(String::from_utf8_lossy(&output.stdout), expected.replace('V', VALUE), "{script}");
        }
    }

    #[test]
    fn check_text_that_ends_in_the_background_fails() {
        for text in [
            "a & b &",
            r#"for x in 1 2; do a $x & done; echo "all done""#,
            "a >log 2>&1 & # b",
            "for x in 1 2; do\n  a $x &\ndone\n",
            "while read x; do a & done <in",
        ] {
            assert!(check_last_command(text).is_err(), "{text}");
        }
        for text in [
            "a & b & wait",
            "server & client",
            "a & find",
            r#"ssh host "nohup server & echo started""#,
            "server & echo up; client",
            r#"server & echo "$(client)" > out"#,
            "a 2>&1",
            r"echo \& '&'",
            r#"echo "a &""#,
            "a # b &",
            "trap wait EXIT; a &",
            "a & <<END b\nEND",
        ] {
            assert_eq!(check_last_command(text), Ok(()), "{text}");
        }
    }

    #[test]
    fn reference_column_where_it_could_be_code_fails() {
        for text in [
            "awk '$1 > {v}'",
            "echo $(({v} + 1))",
            "[[ {v} -gt 1 ]]",
            "echo `cat {v}`",
            "cat <<END\n{v}\nEND",
            "echo ${x:{v}}",
            "eval ls {v}",
            "if true; then A=1 eval ls {v}; fi",
            "trap \"ls {v}\" EXIT",
            "ssh host ls {v}",
            "run $RAFTQ_PARAM_v > {v}.log",
            "cd out;/bin/bash -c \"ls {v}\"",
        ] {
            let error = reference_columns(text, &["v".to_owned()]).expect_err(text);
            assert!(error.contains("read the variable RAFTQ_PARAM_v"), "{error}");
        }
    }
}
