//! Finds the number (`attnum`) of each column when PostgreSQL's change stream describes a table. The source identifies
//! columns by these numbers, because a migration can give a name to another column.
//!
//! The stream has the names and types of the columns in their order, but not their numbers. The catalog has the numbers,
//! but shows a later time. For example, it has `1 id, 2 (dropped), 3 price`, and the stream says `id, price`. The second
//! value belongs to column 2 if the change is older than the migration, and otherwise to column 3.
//!
//! A *reading* gives each streamed column a number. It obeys these rules of PostgreSQL:
//!
//! 1. The stream has the columns in the order of their numbers, and a new column gets the next number.
//! 2. A dropped column never returns. So a column that exists now has existed ever since it was added.
//! 3. A column has kept its name and type for as long as its row in the catalog is unchanged. Before that, it can have
//!    had any name.
//! 4. Only a rewrite changes the length of a column's type, and after a rewrite the source copies the table again
//!    anyway.
//!
//! Invariant: a result exists only if all readings agree about the columns that still exist.

use crate::source::catalog::AttributeKind;
use crate::source::column_changes::KnownColumn;

#[derive(Clone, Copy, Debug)]
pub(crate) struct StreamedColumn<'a> {
    pub name: &'a str,
    pub type_oid: u32,
    /// `None` if the type no longer exists.
    pub length: Option<i16>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Reading {
    pub numbers: Vec<u32>,
    /// If not, others differ from it, but only in columns that were dropped since.
    pub is_only: bool,
}

/// What is known about one number at the time of the description.
struct Candidate<'a> {
    column: &'a KnownColumn,
    /// The stream has it, unless it was not added yet.
    is_streamed: bool,
    was_added: bool,
    was_dropped: bool,
    is_unaltered: bool,
}

/// Maps the description in a transaction that committed at `commit_lsn`. `known` must come from a catalog that includes
/// this transaction. `previous` is the only reading of an earlier description, or empty. `is_published` says whether
/// the column list of the publication has a number.
///
/// The `added_before` and `altered_before` of a known column are WAL positions. A transaction that commits after them
/// has found the column existing, or as the catalog shows it now.
pub(crate) fn read(
    known: &[KnownColumn],
    is_published: impl Fn(u32) -> bool,
    previous: &[u32],
    commit_lsn: u64,
    streamed: &[StreamedColumn<'_>],
) -> Option<Reading> {
    let candidates = Vec::from_iter(known.iter().map(|column| {
        let is_in_range = previous.last().is_some_and(|last| column.number <= *last);
        let is_unaltered = column.altered_before < commit_lsn;
        let was_absent = (is_in_range && !previous.contains(&column.number)) || !is_published(column.number);
        Candidate {
            column,
            is_streamed: column.kind == AttributeKind::Plain && is_published(column.number),
            was_added: is_in_range || column.added_before < commit_lsn,
            was_dropped: column.kind == AttributeKind::Dropped && (is_unaltered || was_absent),
            is_unaltered,
        }
    }));
    let readings = Readings::find(&candidates, streamed)?;

    // Every other reading is between these two.
    let lowest = readings.choose(|_, _| true);
    let highest = readings.choose(|_, _| false);
    let are_dropped = |(low, high): (&usize, &usize)| {
        low == high || known[*low..=*high].iter().all(|column| column.kind != AttributeKind::Plain)
    };
    if !lowest.iter().zip(&highest).all(are_dropped) {
        return None;
    }

    let by_name = readings.choose(|position, index| known[index].name == streamed[position].name);
    Some(Reading { numbers: by_name.iter().map(|index| known[*index].number).collect(), is_only: lowest == highest })
}

impl Candidate<'_> {
    fn can_be(&self, streamed: &StreamedColumn<'_>) -> bool {
        let is_equal = self.column.name == streamed.name && self.column.type_oid == streamed.type_oid;
        let has_length = streamed.length.is_none_or(|length| length == self.column.length);
        match self.column.kind {
            AttributeKind::Dropped => !self.was_dropped && has_length,
            _ if self.is_streamed && !self.is_unaltered => has_length,
            // Since PostgreSQL 18, a publication can include generated columns.
            _ => is_equal,
        }
    }
}

struct Readings<'a> {
    candidates: &'a [Candidate<'a>],
    streamed: &'a [StreamedColumn<'a>],
    /// `fits[p][i]`: whether the streamed columns from position `p` on can be the candidates from index `i` on.
    fits: Vec<Vec<bool>>,
}

impl<'a> Readings<'a> {
    /// `None` if there is no reading.
    fn find(candidates: &'a [Candidate<'a>], streamed: &'a [StreamedColumn<'a>]) -> Option<Self> {
        let mut fits = vec![vec![false; candidates.len() + 1]; streamed.len() + 1];
        let last_required = candidates.iter().rposition(|candidate| candidate.is_streamed && candidate.was_added);
        fits[streamed.len()][last_required.map_or(0, |index| index + 1)..].fill(true);

        let mut readings = Self { candidates, streamed, fits };
        for position in (0..streamed.len()).rev() {
            for index in (0..candidates.len()).rev() {
                readings.fits[position][index] =
                    readings.can_take(position, index) || readings.can_skip(position, index);
            }
        }
        readings.fits[0][0].then_some(readings)
    }

    /// One reading, as indexes. Where there is a choice, `prefers` says whether a position gets the candidate.
    fn choose(&self, prefers: impl Fn(usize, usize) -> bool) -> Vec<usize> {
        let mut chosen = Vec::new();
        for index in 0..self.candidates.len() {
            let position = chosen.len();
            if position < self.streamed.len()
                && self.can_take(position, index)
                && (prefers(position, index) || !self.can_skip(position, index))
            {
                chosen.push(index);
            }
        }
        assert_eq!(chosen.len(), self.streamed.len(), "a reading covers all streamed columns");
        chosen
    }

    fn can_take(&self, position: usize, index: usize) -> bool {
        self.fits[position + 1][index + 1] && self.candidates[index].can_be(&self.streamed[position])
    }

    fn can_skip(&self, position: usize, index: usize) -> bool {
        self.fits[position][index + 1] && !self.candidates[index].is_streamed
    }
}

#[cfg(test)]
mod tests;
