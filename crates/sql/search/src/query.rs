//! [`Query`], a value of the type `tsquery`: a tree of lexemes with `!`, `&`, `|` and the phrase operator `<->`. It is stored
//! as the text that PostgreSQL prints, such as `'paper' <-> 'jam':* & !'toner'`.
//!
//! `build` has the functions that make a query from a user's text.

mod build;

use std::fmt;

use daybook_text::{SqlError, sqlstate};

use crate::Result;
use crate::syntax::write_lexeme;
use crate::vector::Weight;

/// The lexemes and operators of a query. It limits the depth of the recursion over a tree.
pub const QUERY_PARTS_MAX: usize = 4000;
const DISTANCE_MAX: u32 = 16_384;

/// An empty query, such as one of only stop words, matches nothing.
#[derive(Clone, Debug, Default)]
pub struct Query {
    pub(crate) root: Option<Node>,
    parts: usize,
}

#[derive(Clone, Debug)]
pub(crate) enum Node {
    Term(Term),
    Not(Box<Node>),
    Both(Operator, Box<[Node; 2]>),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Term {
    pub word: String,
    pub is_prefix: bool,
    /// One bit for each weight that a position may have. 0 allows all.
    weights: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operator {
    Or,
    And,
    /// The right side is this many positions after the left one.
    Phrase(u32),
}

impl Operator {
    pub fn phrase(distance: i64) -> Result<Self> {
        let invalid = || {
            SqlError::invalid_parameter(format!(
                "distance in phrase operator must be an integer from 0 to {DISTANCE_MAX}"
            ))
        };
        u32::try_from(distance).ok().filter(|distance| *distance <= DISTANCE_MAX).map(Self::Phrase).ok_or_else(invalid)
    }

    fn precedence(self) -> u8 {
        match self {
            Self::Or => 1,
            Self::And => 2,
            Self::Phrase(_) => 3,
        }
    }
}

const NOT_PRECEDENCE: u8 = 4;

impl Query {
    /// The number of its lexemes and operators.
    pub fn parts(&self) -> usize {
        self.parts
    }

    /// If one side is empty, the result is the other.
    pub fn combined(self, operator: Operator, other: Self) -> Result<Self> {
        match (self.root, other.root) {
            (Some(left), Some(right)) => {
                Self::new(Node::Both(operator, Box::new([left, right])), self.parts + other.parts + 1)
            }
            (left, right) => Ok(Self { root: left.or(right), parts: self.parts + other.parts }),
        }
    }

    pub fn negated(self) -> Result<Self> {
        self.root.map_or(Ok(Self::default()), |root| Self::new(Node::Not(Box::new(root)), self.parts + 1))
    }

    /// All terms, also the negated ones.
    pub(crate) fn terms(&self) -> Vec<&Term> {
        let mut terms = Vec::new();
        let mut ahead = Vec::from_iter(&self.root);
        while let Some(node) = ahead.pop() {
            match node {
                Node::Term(term) => terms.push(term),
                Node::Not(operand) => ahead.push(operand),
                Node::Both(_, sides) => ahead.extend(sides.iter()),
            }
        }
        terms
    }

    fn new(root: Node, parts: usize) -> Result<Self> {
        if parts > QUERY_PARTS_MAX { Err(too_large()) } else { Ok(Self { root: Some(root), parts }) }
    }
}

fn too_large() -> SqlError {
    let message = format!("a tsquery can have at most {QUERY_PARTS_MAX} lexemes and operators");
    SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message).with_hint("search for a shorter text")
}

impl Term {
    pub fn accepts(&self, lexeme: &str) -> bool {
        if self.is_prefix { lexeme.starts_with(&self.word) } else { lexeme == self.word }
    }

    pub fn allows(&self, weight: Weight) -> bool {
        self.weights == 0 || self.weights & 1 << weight as u8 != 0
    }
}

impl Node {
    /// It has parentheses if its operator has a lower precedence than this.
    fn write(&self, f: &mut fmt::Formatter<'_>, precedence_min: u8) -> fmt::Result {
        match self {
            Self::Term(term) => {
                write_lexeme(f, &term.word)?;
                let weights = Weight::ALL.into_iter().filter(|weight| term.weights != 0 && term.allows(*weight));
                let labels =
                    String::from_iter(term.is_prefix.then_some('*').into_iter().chain(weights.map(Weight::letter)));
                if labels.is_empty() { Ok(()) } else { write!(f, ":{labels}") }
            }
            Self::Not(operand) => f.write_str("!").and_then(|()| operand.write(f, NOT_PRECEDENCE)),
            Self::Both(operator, _) if operator.precedence() < precedence_min => {
                f.write_str("( ").and_then(|()| self.write(f, 0)).and_then(|()| f.write_str(" )"))
            }
            Self::Both(operator, sides) => {
                sides[0].write(f, operator.precedence())?;
                match operator {
                    Operator::Or => f.write_str(" | "),
                    Operator::And => f.write_str(" & "),
                    Operator::Phrase(1) => f.write_str(" <-> "),
                    Operator::Phrase(distance) => write!(f, " <{distance}> "),
                }?;
                sides[1].write(f, operator.precedence() + u8::from(matches!(operator, Operator::Phrase(_))))
            }
        }
    }
}

impl fmt::Display for Query {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.root.as_ref().map_or(Ok(()), |root| root.write(f, 0))
    }
}
