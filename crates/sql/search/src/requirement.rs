//! [`Requirement`], the *terms* that a value must have for a condition to be true.
//!
//! An index lists the rows of each term, such as a lexeme or a trigram. For `'paper' <-> 'jam' & !'toner'`, a document needs
//! the terms `paper` and `jam`. That is necessary but not sufficient, so the query still tests the rows that the index finds.

use crate::Query;
use crate::query::{Node, Operator};

#[derive(Clone, Debug)]
pub enum Requirement {
    Term(Vec<u8>),
    /// A term that begins with these bytes.
    Prefix(Vec<u8>),
    /// At least this many of the members are met.
    AtLeast(usize, Vec<Requirement>),
}

impl Requirement {
    /// Every value meets it.
    pub const NONE: Self = Self::AtLeast(0, Vec::new());

    pub fn all(members: impl IntoIterator<Item = Self>) -> Self {
        let members = Vec::from_iter(members);
        Self::AtLeast(members.len(), members)
    }

    pub fn any(members: impl IntoIterator<Item = Self>) -> Self {
        Self::AtLeast(1, members.into_iter().collect())
    }

    /// Whether a value without any term fails it. An index helps only then.
    pub fn needs_a_term(&self) -> bool {
        let Self::AtLeast(count, members) = self else { return true };
        members.iter().filter(|member| !member.needs_a_term()).count() < *count
    }
}

impl Query {
    pub fn requirement(&self) -> Requirement {
        self.root.as_ref().map_or_else(|| Requirement::any([]), Node::requirement)
    }

    /// Each lexeme that can affect a match or a rank, and whether it is a prefix.
    pub fn lexemes(&self) -> Vec<(&str, bool)> {
        let mut all = Vec::from_iter(self.terms().into_iter().map(|term| (term.word.as_str(), term.is_prefix)));
        all.sort_unstable();
        all.dedup();
        all
    }
}

impl Node {
    fn requirement(&self) -> Requirement {
        match self {
            Self::Term(term) if term.is_prefix => Requirement::Prefix(term.word.clone().into()),
            Self::Term(term) => Requirement::Term(term.word.clone().into()),
            Self::Not(_) => Requirement::NONE,
            Self::Both(Operator::Or, sides) => Requirement::any(sides.iter().map(Self::requirement)),
            Self::Both(_, sides) => Requirement::all(sides.iter().map(Self::requirement)),
        }
    }
}
