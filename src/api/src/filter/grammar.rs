//! The syntax of filters. The parser gives comparisons of names and values as they were typed; names are looked up
//! later.

use winnow::{
    ModalResult, Parser,
    ascii::{Caseless, multispace0},
    combinator::{alt, cut_err, delimited, fail, not, opt, peek, preceded, repeat, separated, terminated},
    error::{ContextError, ErrMode, StrContext, StrContextValue},
    token::{any, none_of, one_of, take_while},
};

/// A longer filter is a mistake.
const BYTES_MAX: usize = 4_096;
/// How deeply parentheses and `not` may be nested, because the parser's stack is finite.
const DEPTH_MAX: usize = 50;

/// A parsed expression, before names are looked up and regular expressions are compiled.
pub enum ParsedExpression {
    Or(Vec<ParsedExpression>),
    And(Vec<ParsedExpression>),
    Not(Box<ParsedExpression>),
    Compare(String, Operator, Vec<Literal>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Operator {
    Is,
    IsNot,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    Matches,
    MatchesNot,
    In,
}

/// What a field is compared with, as it was typed.
#[derive(Clone, Debug)]
pub enum Literal {
    Quoted(String),
    /// A number, a word, `true` or `null`. The type of the field decides which.
    Bare(String),
}

impl Literal {
    pub fn text(&self) -> &str {
        match self {
            Literal::Quoted(text) | Literal::Bare(text) => text,
        }
    }
}

/// # Errors
/// Returns a message with the position of the error and what is allowed there.
pub fn parse(text: &str) -> Result<ParsedExpression, String> {
    if text.len() > BYTES_MAX {
        return Err(format!("a filter must have at most {BYTES_MAX} bytes"));
    }
    let whole = |input: &mut &str| or(0, input);
    terminated(whole, multispace0).parse(text).map_err(|error| {
        let at = text[..error.offset()].chars().count() + 1;
        format!("at character {at}: {}", expectation(error.inner()))
    })
}

/// Returns the name in the comparison with which the text begins, and the text after that name.
pub fn first_compared_name(mut text: &str) -> Option<(String, &str)> {
    let (): () = repeat(0.., alt((whole_word("not"), symbol("(")))).parse_next(&mut text).ok()?;
    let compared = preceded(multispace0, name).parse_next(&mut text).ok()?;
    let rest = text;

    // Without a list, `in` is an ordinary word.
    let is_comparison = operator(&mut text).ok()? != Operator::In || text.trim_start().starts_with('(');
    is_comparison.then_some((compared, rest))
}

/// What the innermost rule expected. The rules around it would only repeat that.
fn expectation(error: &ContextError) -> String {
    let expected = error.context().find_map(|context| match context {
        StrContext::Expected(description) => Some(description),
        _ => None,
    });
    match expected {
        None => "extra text; join comparisons with `and` or `or`".to_owned(),
        Some(description) => format!("expected {description}"),
    }
}

fn expected(description: &'static str) -> StrContext {
    StrContext::Expected(StrContextValue::Description(description))
}

/// `depth` is the number of parentheses and `not`s around this part.
fn or(depth: usize, input: &mut &str) -> ModalResult<ParsedExpression> {
    let and = |input: &mut &str| and(depth, input);
    let others = repeat(0.., preceded(whole_word("or"), cut_err(and)));
    (and, others).map(|(first, others)| join_operands(first, others, ParsedExpression::Or)).parse_next(input)
}

fn and(depth: usize, input: &mut &str) -> ModalResult<ParsedExpression> {
    let term = |input: &mut &str| term(depth, input);
    let others = repeat(0.., preceded(whole_word("and"), cut_err(term)));
    (term, others).map(|(first, others)| join_operands(first, others, ParsedExpression::And)).parse_next(input)
}

fn join_operands(
    first: ParsedExpression,
    mut others: Vec<ParsedExpression>,
    join: impl FnOnce(Vec<ParsedExpression>) -> ParsedExpression,
) -> ParsedExpression {
    if others.is_empty() {
        return first;
    }
    others.insert(0, first);
    join(others)
}

fn term(depth: usize, input: &mut &str) -> ModalResult<ParsedExpression> {
    if depth > DEPTH_MAX {
        return fail
            .context(expected("fewer parentheses and negations; the filter is nested too deeply"))
            .parse_next(input);
    }
    let inner_term = |input: &mut &str| term(depth + 1, input);
    let inner_or = |input: &mut &str| or(depth + 1, input);
    let negated = preceded(whole_word("not"), cut_err(inner_term)).map(|inner| ParsedExpression::Not(Box::new(inner)));
    let nested = delimited(symbol("("), cut_err(inner_or), cut_err(symbol(")").context(expected("`)`"))));
    preceded(multispace0, alt((negated, nested, comparison)))
        .context(expected("a comparison as in `priority < 0`"))
        .parse_next(input)
}

fn comparison(input: &mut &str) -> ModalResult<ParsedExpression> {
    let field = name.parse_next(input)?;
    let operator = cut_err(operator.context(expected("an operator (= != < <= > >= =~ !~ in)"))).parse_next(input)?;
    let values = match operator {
        Operator::In => cut_err(list.context(expected("a list as in `(queued, running)`"))).parse_next(input)?,
        _ => vec![cut_err(value.context(expected("a value: a number, a word, or \"text\""))).parse_next(input)?],
    };
    Ok(ParsedExpression::Compare(field, operator, values))
}

fn operator(input: &mut &str) -> ModalResult<Operator> {
    let symbols = alt((
        "=~".value(Operator::Matches),
        "!~".value(Operator::MatchesNot),
        "!=".value(Operator::IsNot),
        "<=".value(Operator::LessOrEqual),
        ">=".value(Operator::GreaterOrEqual),
        "==".value(Operator::Is),
        "=".value(Operator::Is),
        "<".value(Operator::Less),
        ">".value(Operator::Greater),
    ));
    alt((preceded(multispace0, symbols), whole_word("in").value(Operator::In))).parse_next(input)
}

fn list(input: &mut &str) -> ModalResult<Vec<Literal>> {
    delimited(symbol("("), separated(1.., value, symbol(",")), symbol(")")).parse_next(input)
}

fn value(input: &mut &str) -> ModalResult<Literal> {
    preceded(multispace0, alt((quoted, bare_literal))).parse_next(input)
}

/// Text in double or single quotes. A backslash makes the next character literal.
fn quoted(input: &mut &str) -> ModalResult<Literal> {
    let quote = one_of(['"', '\'']).parse_next(input)?;
    let escaped = preceded('\\', any);
    let characters = repeat(0.., alt((escaped, none_of([quote, '\\']))));
    let closed = cut_err(quote.context(expected("the closing quote")));
    terminated(characters, closed).map(Literal::Quoted).parse_next(input)
}

fn bare_literal(input: &mut &str) -> ModalResult<Literal> {
    let text = take_while(1.., |c: char| is_word(c) || matches!(c, '-' | '.' | '/' | ':' | '@'));
    text.map(|text: &str| Literal::Bare(text.to_owned())).parse_next(input)
}

/// A field name. Its last part can be quoted, as in `params."learning rate"`.
fn name(input: &mut &str) -> ModalResult<String> {
    let plain: &str = take_while(1.., |c: char| is_word(c) || matches!(c, '.' | '-')).parse_next(input)?;
    let last = if plain.ends_with('.') { opt(quoted).parse_next(input)? } else { None };
    Ok(format!("{plain}{}", last.as_ref().map_or("", Literal::text)))
}

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

fn word_character(input: &mut &str) -> ModalResult<char> {
    one_of(is_word).parse_next(input)
}

/// A keyword that is not the beginning of a longer word.
fn whole_word<'i>(keyword: &'static str) -> impl Parser<&'i str, &'i str, ErrMode<ContextError>> {
    delimited(multispace0, Caseless(keyword), peek(not(word_character)))
}

fn symbol<'i>(symbol: &'static str) -> impl Parser<&'i str, &'i str, ErrMode<ContextError>> {
    preceded(multispace0, symbol)
}
