//! Splits shell text into simple commands, as far as that is possible without running it.
//!
//! The text is read up to the first backquote, or to the end of the line that starts a here-document.

use std::{iter::Peekable, str::Chars};

/// `None` if only the shell knows the word's value.
pub type Word = Option<String>;
/// Looks up the variables that the job sets.
pub type Variables<'v> = &'v dyn Fn(&str) -> Option<String>;

/// The nesting of subshells beyond which the text is ignored.
const DEPTH_MAX: usize = 16;
const WORD_ENDS: &str = " \t\n;&|()<>";

#[derive(Default)]
pub struct Command {
    pub words: Vec<Word>,
    /// The targets of `>` and `>>`.
    pub written: Vec<Word>,
    /// The files on standard input, after `<` or from `cat FILE |`.
    pub read: Vec<Word>,
    /// The number of subshells around the command.
    pub depth: usize,
}

struct Parser<'t, 'v> {
    chars: Peekable<Chars<'t>>,
    variables: Variables<'v>,
    has_here_document: bool,
    commands: Vec<Command>,
}

pub fn split(text: &str, variables: Variables) -> Vec<Command> {
    let chars = text.chars().peekable();
    let mut parser = Parser { chars, variables, has_here_document: false, commands: Vec::new() };
    parser.read_commands(0);
    parser.commands
}

impl Parser<'_, '_> {
    /// Reads up to the end of the text, or of the subshell.
    fn read_commands(&mut self, depth: usize) {
        let mut command = Command { depth, ..Command::default() };
        while let Some(&char) = self.chars.peek() {
            match char {
                ' ' | '\t' => drop(self.chars.next()),
                '#' => while self.chars.next_if(|char| *char != '\n').is_some() {},
                '<' | '>' => self.read_redirection(&mut command),
                '\n' if self.has_here_document => self.give_up(),
                ';' | '&' | '|' | '\n' | '(' | ')' => {
                    self.chars.next();
                    let read = match command.words.split_first() {
                        Some((Some(program), files)) if char == '|' && program == "cat" => files.to_vec(),
                        _ => Vec::new(),
                    };
                    self.commands.push(std::mem::replace(&mut command, Command { read, depth, ..Command::default() }));
                    match char {
                        '(' => self.read_subshell(depth),
                        ')' if depth > 0 => return,
                        _ => {}
                    }
                }
                _ => {
                    let word = self.read_word(depth);
                    let is_number = word.as_ref().is_some_and(|word| word.bytes().all(|byte| byte.is_ascii_digit()));
                    let is_descriptor = is_number && matches!(self.chars.peek(), Some('<' | '>'));
                    if !is_descriptor && word.as_deref() != Some("") {
                        command.words.push(word);
                    }
                }
            }
        }
        self.commands.push(command);
    }

    fn read_subshell(&mut self, depth: usize) {
        if depth == DEPTH_MAX {
            return self.give_up();
        }
        self.read_commands(depth + 1);
        // An empty command separates this subshell from one that follows immediately.
        self.commands.push(Command { depth, ..Command::default() });
    }

    fn read_redirection(&mut self, command: &mut Command) {
        let operator: String = std::iter::from_fn(|| self.chars.next_if(|char| "<>&|".contains(*char))).collect();
        self.has_here_document |= operator == "<<";
        while self.chars.next_if(|char| matches!(char, ' ' | '\t')).is_some() {}

        let target = self.read_word(command.depth);
        if operator.starts_with('>') {
            command.written.push(target);
        } else if operator == "<" {
            command.read = vec![target];
        }
    }

    /// An assignment of an unknown value keeps its name, so that it is still recognized.
    fn read_word(&mut self, depth: usize) -> Word {
        let mut word = String::new();
        let mut is_known = true;
        let mut quote = None;

        if self.chars.next_if_eq(&'~').is_some() {
            let is_home = self.chars.peek().is_none_or(|char| *char == '/' || WORD_ENDS.contains(*char));
            word = (self.variables)("HOME").filter(|_| is_home).unwrap_or_else(|| "~".to_owned());
        }

        while let Some(char) = self.chars.next_if(|char| quote.is_some() || !WORD_ENDS.contains(*char)) {
            match (quote, char) {
                (Some(open), _) if open == char => quote = None,
                (Some('\''), _) => word.push(char),
                (None, '\'' | '"') => quote = Some(char),
                (_, '\\') => word.extend(self.chars.next().filter(|char| *char != '\n')),
                (_, '$') => match self.read_expansion(depth) {
                    Some(value) => word.push_str(&value),
                    None => is_known = false,
                },
                (_, '`') => {
                    is_known = false;
                    self.give_up();
                }
                _ => word.push(char),
            }
        }
        if is_known { Some(word) } else { word.split_once('=').map(|(name, _)| format!("{name}=")) }
    }

    /// Reads what follows a `$`.
    fn read_expansion(&mut self, depth: usize) -> Word {
        if self.chars.next_if_eq(&'(').is_some() {
            self.read_subshell(depth);
            return None;
        }

        let name: String = if self.chars.next_if_eq(&'{').is_some() {
            self.chars.by_ref().take_while(|char| *char != '}').collect()
        } else {
            std::iter::from_fn(|| self.chars.next_if(|char| char.is_ascii_alphanumeric() || *char == '_')).collect()
        };
        (self.variables)(&name)
    }

    fn give_up(&mut self) {
        self.chars = "".chars().peekable();
    }
}
