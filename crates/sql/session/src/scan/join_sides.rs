//! Names the two sides of a join that uses lookups. The *outer* side is read first, and its keys are then looked up in
//! the *inner* side. Either can be the left one in the query. This is correct only if the join does not need the inner
//! rows without a partner, so a `LEFT JOIN` cannot begin with its right side.

use datafusion::common::{JoinType, NullEquality};
use datafusion::logical_expr::Join;

/// The outer side is read first.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Sides {
    OuterIsLeft,
    OuterIsRight,
}

impl Sides {
    /// Turns the left and the right into the outer and the inner one, and back.
    pub fn order<T>(self, first: T, second: T) -> (T, T) {
        match self {
            Self::OuterIsLeft => (first, second),
            Self::OuterIsRight => (second, first),
        }
    }

    /// Whether an inner row without a partner has no effect on the result.
    pub fn needs_only_partners(self, join: &Join) -> bool {
        use JoinType::{Inner, Left, LeftAnti, LeftSemi, Right, RightAnti, RightSemi};
        let of_type = match self {
            Self::OuterIsLeft => matches!(join.join_type, Inner | Left | LeftAnti | LeftSemi | RightSemi),
            Self::OuterIsRight => matches!(join.join_type, Inner | Right | RightAnti | LeftSemi | RightSemi),
        };
        of_type && !join.null_aware && join.null_equality == NullEquality::NullEqualsNothing
    }
}
