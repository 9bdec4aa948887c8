//! Decides whether a query matches a document, or a part of one.
//!
//! Outside a phrase, a node is only true or false. Inside one, it has the positions at which its matches end.

use crate::query::{Node, Operator, Query, Term};
use crate::vector::TextVector;

/// The ascending positions of a term. `None` if the document has the term, but not its positions.
pub(crate) type Find<'a> = &'a dyn Fn(&Term) -> Option<Vec<u32>>;

/// The matches of a node.
#[derive(Default)]
pub(crate) struct Spans {
    pub ends: Vec<u32>,
    /// Whether it matches everywhere except at these.
    is_negated: bool,
    /// From the first position of a match to the last.
    pub width: u32,
}

impl Query {
    /// Like [`Self::matches`], for the text of a vector. That is parsed only if it can have one of the lexemes.
    pub fn matches_printed(&self, document: &str) -> crate::Result<bool> {
        let may_occur = |term: &&Term| term.word.contains(['\'', '\\']) || document.contains(&term.word);
        let document = if self.terms().iter().any(may_occur) { document } else { "" };
        Ok(self.matches(&TextVector::parse(document)?))
    }

    /// `@@`.
    pub fn matches(&self, document: &TextVector<'_>) -> bool {
        self.holds(&|term| {
            let mut all = Vec::new();
            for lexeme in document.find(term) {
                let allowed =
                    lexeme.positions.first().map(|_| &lexeme.positions)?.iter().filter(|own| term.allows(own.weight));
                all.extend(allowed.map(|position| u32::from(position.at)));
            }
            all.sort_unstable();
            all.dedup();
            Some(all)
        })
    }

    pub(crate) fn holds(&self, find: Find<'_>) -> bool {
        self.root.as_ref().is_some_and(|root| root.holds(find))
    }
}

impl Node {
    pub(crate) fn holds(&self, find: Find<'_>) -> bool {
        match self {
            Self::Term(term) => find(term).is_none_or(|positions| !positions.is_empty()),
            Self::Not(operand) => !operand.holds(find),
            Self::Both(Operator::And, sides) => sides[0].holds(find) && sides[1].holds(find),
            Self::Both(Operator::Or, sides) => sides[0].holds(find) || sides[1].holds(find),
            Self::Both(Operator::Phrase(_), _) => self.spans(find).is_some_and(|spans| spans.exist()),
        }
    }

    /// `None` if they depend on positions that the document lacks.
    pub(crate) fn spans(&self, find: Find<'_>) -> Option<Spans> {
        match self {
            Self::Term(term) => Some(Spans { ends: find(term)?, ..Spans::default() }),
            Self::Not(operand) => operand.spans(find).map(|spans| Spans { is_negated: !spans.is_negated, ..spans }),
            Self::Both(operator, sides) => {
                let sides = [sides[0].spans(find), sides[1].spans(find)];
                let absent = sides.iter().flatten().filter(|spans| !spans.exist()).count();
                if absent == 2 || absent == 1 && *operator != Operator::Or {
                    return Some(Spans::default());
                }
                let [left, right] =
                    sides.map(|side| side.map(|spans| if spans.exist() { spans } else { Spans::default() }));
                Some(left?.combined(*operator, &right?))
            }
        }
    }
}

impl Spans {
    pub fn exist(&self) -> bool {
        self.is_negated || !self.ends.is_empty()
    }

    pub fn is_listed(&self) -> bool {
        !self.is_negated
    }

    /// Both sides of `&` and `|` begin at the same position.
    fn combined(&self, operator: Operator, right: &Self) -> Self {
        let (width, right_shift) = match operator {
            Operator::Phrase(distance) => (self.width + distance + right.width, 0),
            _ => (self.width.max(right.width), self.width.saturating_sub(right.width)),
        };
        let shifts = [width - self.width, right_shift];
        let join = |left: bool, right: bool| if operator == Operator::Or { left || right } else { left && right };
        let is_negated = join(self.is_negated, right.is_negated);

        let sides = [(self, shifts[0]), (right, shifts[1])];
        let matches_at = |side: usize, end: u32| {
            let (spans, shift) = sides[side];
            end.checked_sub(shift).is_some_and(|own| spans.ends.binary_search(&own).is_ok()) != spans.is_negated
        };
        let mut ends =
            Vec::from_iter(sides.iter().flat_map(|(spans, shift)| spans.ends.iter().map(move |end| end + shift)));
        ends.retain(|end| join(matches_at(0, *end), matches_at(1, *end)) != is_negated);
        ends.sort_unstable();
        ends.dedup();
        Self { ends, is_negated, width }
    }
}
