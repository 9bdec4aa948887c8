//! Says which rows of a join's output can be wrong if an expression fails for one input row, or for one pair. The
//! answer lists the output columns whose values are still known, so that reads of other rows of the view can succeed.
//!
//! A row can change its own output and that of its partners. In `customers LEFT JOIN orders`, an order also decides
//! whether its customer appears with NULLs. So the columns of a side are known only if the other side has no output of its own.
//!
//! `Side::keep` says which rows a side outputs on its own, outside of pairs, such as the unmatched rows of an outer
//! join. `Effect::Columns` lists the known output columns, each as its index and the expression that computes it from
//! the failing row or pair.

use super::{Side, SideOutput};
use crate::affected_rows::{Effect, column, column_index};

/// The effect of one row of the side `input`. `pairs` is whether the output has the columns of both sides.
pub(super) fn of_row<Rows>(sides: [&Side<Rows>; 2], pairs: bool, input: usize) -> Effect {
    let starts = [0, if pairs { sides[0].width } else { 0 }];
    let mine = sides[input];
    let theirs = sides[1 - input];

    let mut columns = Vec::new();
    if theirs.keep == SideOutput::Nothing {
        columns.extend((0..mine.width).map(|index| (starts[input] + index, column(index))));
    }
    // Each affected output row then has a row of the other side, whose keys equal those of the failing row.
    if mine.keep == SideOutput::Nothing {
        let keys = theirs.keys.iter().zip(mine.keys.iter().cloned());
        columns.extend(keys.filter_map(|(their_key, key)| Some((starts[1 - input] + column_index(their_key)?, key))));
    }
    Effect::Columns(columns)
}

/// The effect of a pair over which the condition fails. The pair has the columns of both sides.
pub(super) fn of_pair<Rows>([left, right]: [&Side<Rows>; 2], pairs: bool) -> Effect {
    let right_start = if pairs { left.width } else { 0 };

    let mut columns = Vec::new();
    if right.keep == SideOutput::Nothing {
        columns.extend((0..left.width).map(|index| (index, column(index))));
    }
    if left.keep == SideOutput::Nothing {
        columns.extend((0..right.width).map(|index| (right_start + index, column(left.width + index))));
    }
    Effect::Columns(columns)
}
