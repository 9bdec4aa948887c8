//! Describes how far a window function (`OVER (…)`) reads around a row, and finds the rows that a change concerns.
//!
//! The *reach* of `ROWS BETWEEN 2 PRECEDING AND CURRENT ROW` is two rows backward. A new row therefore *affects* the
//! two rows after it. To compute those and itself, the two rows before it are needed as *context*. A `Walk` classifies
//! the stored rows in this way, from the change outward, and says where to stop reading. Including more rows than
//! necessary is always correct.

#[derive(Clone, Copy, Default)]
pub(crate) struct Reach {
    pub preceding: Extent,
    pub following: Extent,
}

/// The neighbors in one direction: those within any of the three limits.
#[derive(Clone, Copy, Default)]
pub(crate) struct Extent {
    pub rows: usize,
    /// Groups of peers, besides that of the row. If set, the extent never ends inside a group.
    pub groups: Option<usize>,
    /// The difference of the sort keys, which must then be single integers, decimals or times.
    pub distance: u128,
}

/// What a row is needed for after a change.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// Its results can change.
    Affected,
    /// An affected row reads it.
    Context,
}

/// Classifies the rows on one side of a change, from the nearest outward.
pub(super) struct Walk {
    affected: Extent,
    context: Extent,
    role: Role,
    /// The sort key from which the extent of `role` is measured, and the rows and groups since.
    origin: Vec<u8>,
    rows: usize,
    groups: usize,
    previous: Vec<u8>,
}

impl Reach {
    pub fn union(self, other: Self) -> Self {
        Self { preceding: self.preceding.union(other.preceding), following: self.following.union(other.following) }
    }

    pub(super) fn is_only_distance(&self) -> bool {
        !self.preceding.counts_rows() && !self.following.counts_rows()
    }

    pub(super) fn total_distance(&self) -> u128 {
        self.preceding.distance.saturating_add(self.following.distance)
    }

    /// A walk from a change to earlier rows. An earlier row is affected if its frame extends forward to the change, so
    /// `following` limits the affected rows, and `preceding` limits their context.
    pub(super) fn backward(&self, sort_key: &[u8]) -> Walk {
        Walk::new(self.following, self.preceding, sort_key)
    }

    /// A walk from a change to later rows, with the extents exchanged. `lookahead` more rows count as affected, for
    /// calls such as a cumulative sum, whose changes can continue beyond the reach.
    pub(super) fn forward(&self, sort_key: &[u8], lookahead: usize) -> Walk {
        Walk::new(
            Extent { rows: self.preceding.rows.saturating_add(lookahead), ..self.preceding },
            self.following,
            sort_key,
        )
    }
}

impl Extent {
    fn union(self, other: Self) -> Self {
        Self {
            rows: self.rows.max(other.rows),
            groups: self.groups.max(other.groups),
            distance: self.distance.max(other.distance),
        }
    }

    fn counts_rows(&self) -> bool {
        self.rows > 0 || self.groups > Some(0)
    }
}

impl Walk {
    fn new(affected: Extent, context: Extent, sort_key: &[u8]) -> Self {
        Self {
            affected,
            context,
            role: Role::Affected,
            origin: sort_key.to_vec(),
            rows: 0,
            groups: 0,
            previous: sort_key.to_vec(),
        }
    }

    /// Continues from another change.
    pub fn restart(&mut self, sort_key: &[u8]) {
        sort_key.clone_into(&mut self.previous);
        self.begin(Role::Affected);
    }

    /// `None` if neither this row nor a more distant one is needed.
    pub fn next(&mut self, sort_key: &[u8]) -> Option<Role> {
        if self.role == Role::Affected && !self.is_within(self.affected, sort_key) {
            self.begin(Role::Context);
        }
        if self.role == Role::Context && !self.is_within(self.context, sort_key) {
            return None;
        }

        self.rows += 1;
        self.groups += usize::from(sort_key != self.previous);
        sort_key.clone_into(&mut self.previous);
        Some(self.role)
    }

    fn begin(&mut self, role: Role) {
        self.origin.clone_from(&self.previous);
        self.role = role;
        self.rows = 0;
        self.groups = 0;
    }

    fn is_within(&self, extent: Extent, sort_key: &[u8]) -> bool {
        self.rows < extent.rows
            || extent.groups.is_some_and(|groups| self.groups < groups || sort_key == self.previous)
            || extent.distance > 0 && distance(&self.origin, sort_key).is_some_and(|found| found <= extent.distance)
    }
}

/// In Arrow's row format, an integer is a byte that marks NULL, followed by a big-endian number that keeps its differences.
fn distance(one: &[u8], other: &[u8]) -> Option<u128> {
    let number = |key: &[u8]| key[1..].iter().fold(0_u128, |number, byte| number << 8 | u128::from(*byte));
    (one[0] == other[0]).then(|| number(one).abs_diff(number(other)))
}
