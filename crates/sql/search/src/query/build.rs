//! Makes a query from a text: with the syntax of `tsquery`, as plain words, as a phrase, or as it is typed into the search
//! box of a web site.
//!
//! A stop word vanishes from a query, but not from the positions of a document. So a phrase becomes wider by each stop word
//! that it loses: `cat <-> the <-> hat` is `cat <2> hat`.

use super::{DISTANCE_MAX, NOT_PRECEDENCE, Node, Operator, Query, Term};
use crate::syntax::{Reader, check_length};
use crate::vector::Weight;
use crate::{Configuration, Result};

const OPERATOR_CHARACTERS: &str = "!&|()<";
/// Of parentheses and negations.
const NESTING_MAX: usize = 100;

/// A part of a query, with the positions of the stop words that it has lost at both ends.
#[derive(Default)]
struct Part {
    query: Query,
    before: u32,
    after: u32,
}

struct Parser<'t> {
    reader: Reader<'t>,
    /// `None` takes each operand as a lexeme.
    configuration: Option<Configuration>,
    nesting: usize,
}

impl Query {
    /// The cast of a text, or with a configuration `to_tsquery`.
    pub fn parse(configuration: Option<Configuration>, text: &str) -> Result<Self> {
        let mut parser = Parser { reader: Reader::new("tsquery", text), configuration, nesting: 0 };
        let whole = if parser.reader.skip_spaces() { parser.expression(0)? } else { Part::default() };
        if parser.reader.skip_spaces() { Err(parser.reader.error()) } else { Ok(whole.query) }
    }

    /// `plainto_tsquery` and `phraseto_tsquery`.
    pub fn of_words(configuration: Configuration, text: &str, operator: Operator) -> Result<Self> {
        Ok(Part::of_words(configuration, text, operator, &Term::default())?.query)
    }

    /// `websearch_to_tsquery`: words, phrases in double quotes, `or`, and `-` for a negation. No syntax is an error.
    pub fn of_web_search(configuration: Configuration, text: &str) -> Result<Self> {
        let is_skipped = |char: char| char.is_whitespace() || OPERATOR_CHARACTERS.contains(char);
        let mut reader = Reader::new("tsquery", text);
        let mut any = Self::default();
        let mut all = Self::default();
        loop {
            let negations = reader.take(|char| is_skipped(char) || char == '-').matches('-').count();
            let words = if reader.accept("\"") {
                let phrase = reader.take(|char| char != '"');
                reader.accept("\"");
                phrase
            } else {
                reader.take(|char| char == ':');
                reader.take(|char| !is_skipped(char) && char != '"' && char != ':')
            };
            let operand = Self::of_words(configuration, words, Operator::Phrase(1))?;
            all = all.combined(Operator::And, (0..negations).try_fold(operand, |operand, _| operand.negated())?)?;

            reader.take(is_skipped);
            if reader.rest.is_empty() {
                return any.combined(Operator::Or, all);
            }
            if let Some(rest) = after_or(reader.rest) {
                reader.rest = rest;
                any = any.combined(Operator::Or, std::mem::take(&mut all))?;
            }
        }
    }
}

/// What follows the word `or` at the beginning of `text`, if that is more than a sign.
fn after_or(text: &str) -> Option<&str> {
    let (_, rest) = text.split_at_checked(2).filter(|(word, _)| word.eq_ignore_ascii_case("or"))?;
    let mut following = rest.chars();
    let is_separate = following.next().is_some_and(|next| !next.is_alphanumeric() && next != '-' && next != '_');
    (is_separate && following.any(|char| !char.is_whitespace())).then_some(rest)
}

impl Parser<'_> {
    fn expression(&mut self, precedence_min: u8) -> Result<Part> {
        let mut left = self.operand()?;
        loop {
            self.reader.skip_spaces();
            let before = self.reader.rest;
            let Some(operator) = self.operator()?.filter(|operator| operator.precedence() >= precedence_min) else {
                self.reader.rest = before;
                return Ok(left);
            };
            left = left.combined(operator, self.expression(operator.precedence() + 1)?)?;
        }
    }

    fn operator(&mut self) -> Result<Option<Operator>> {
        let plain = [("|", Operator::Or), ("&", Operator::And), ("<->", Operator::Phrase(1))];
        if let Some((_, operator)) = plain.into_iter().find(|(symbol, _)| self.reader.accept(symbol)) {
            return Ok(Some(operator));
        }
        if !self.reader.accept("<") {
            return Ok(None);
        }
        let digits = self.reader.take(|char| char.is_ascii_digit());
        if digits.is_empty() || !self.reader.accept(">") {
            return Err(self.reader.error());
        }
        Operator::phrase(digits.parse().unwrap_or(i64::MAX)).map(Some)
    }

    fn operand(&mut self) -> Result<Part> {
        self.reader.skip_spaces();
        if self.reader.accept("!") {
            let Part { query, before, after } = self.nested(NOT_PRECEDENCE)?;
            return Ok(Part { query: query.negated()?, before, after });
        }
        if self.reader.accept("(") {
            let inner = self.nested(0)?;
            return if self.reader.accept(")") { Ok(inner) } else { Err(self.reader.error()) };
        }
        if self.reader.rest.starts_with(':') {
            return Err(self.reader.error());
        }

        let word = self.reader.lexeme(OPERATOR_CHARACTERS)?;
        let is_label = |char: char| char == '*' || Weight::of_letter(char).is_some();
        let labels = if self.reader.accept(":") { self.reader.take(is_label) } else { "" };
        let weights = labels.chars().filter_map(Weight::of_letter).fold(0, |all, weight| all | 1 << weight as u8);
        let term = Term { word: String::new(), is_prefix: labels.contains('*'), weights };
        match self.configuration {
            Some(configuration) => Part::of_words(configuration, &word, Operator::Phrase(1), &term),
            None => check_length(&word).and_then(|()| Part::of_term(Term { word: word.into_owned(), ..term })),
        }
    }

    fn nested(&mut self, precedence_min: u8) -> Result<Part> {
        self.nesting += 1;
        if self.nesting > NESTING_MAX {
            return Err(self.reader.error().with_hint(format!("use at most {NESTING_MAX} levels of parentheses")));
        }
        let inner = self.expression(precedence_min);
        self.nesting -= 1;
        inner
    }
}

impl Part {
    fn of_term(term: Term) -> Result<Self> {
        Ok(Self { query: Query::new(Node::Term(term), 1)?, ..Self::default() })
    }

    /// The lexemes of `text`, each with the labels of `like`.
    fn of_words(configuration: Configuration, text: &str, operator: Operator, like: &Term) -> Result<Self> {
        let mut whole = Self::default();
        let mut previous = None;
        for word in configuration.words(text) {
            let Some(lexeme) = word.lexeme else { continue };
            let term = Self::of_term(Term { word: lexeme, ..like.clone() })?;
            whole = match (previous.replace(word.position), operator) {
                (None, _) => term,
                (Some(at), Operator::Phrase(_)) => {
                    whole.combined(Operator::Phrase((word.position - at).into()), term)?
                }
                _ => whole.combined(operator, term)?,
            };
        }
        Ok(whole)
    }

    fn combined(self, mut operator: Operator, right: Self) -> Result<Self> {
        let (before, after) = match (&mut operator, self.query.root.is_some(), right.query.root.is_some()) {
            (Operator::Phrase(distance), has_left, has_right) => {
                *distance = DISTANCE_MAX.min(self.after + *distance + right.before);
                (if has_left { self.before } else { *distance }, if has_right { right.after } else { *distance })
            }
            (_, true, false) => (self.before, self.after),
            (_, false, true) => (right.before, right.after),
            (_, false, false) if self.before == right.before => (self.before, self.after),
            _ => (0, 0),
        };
        Ok(Self { query: self.query.combined(operator, right.query)?, before, after })
    }
}
