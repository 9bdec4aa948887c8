//! Tests the state machine of a captured table: which events lead it through copying, following its changes, being
//! compared with its database, and being stopped.

use std::collections::BTreeMap;

use ComparisonReason::{Columns, MissedChanges, Report, Request};
use Position::{Beginning, Half, Read, Settled};
use TableEvent::{Compared, Continued, CopyAdvanced, NoRecords, Outdated, ReportEnded, Restarted, Stopped};

use super::*;
use crate::{TableState, TrackedTables};

const STOPPED: TableEvent = Stopped { may_copy: true };

#[derive(Clone, Copy, Debug, Default, PartialEq, PartialOrd, Serialize, Deserialize)]
pub(crate) enum Position {
    #[default]
    Beginning,
    Half,
    Read,
    Settled,
}

impl CopyPosition for Position {
    fn rows(&self) -> u64 {
        0
    }

    fn is_read(&self) -> bool {
        *self >= Read
    }

    fn is_settled(&self) -> bool {
        *self == Settled
    }
}

impl TableState for Phase<Position> {
    type Position = Position;

    fn phase(&self) -> &Self {
        self
    }

    fn phase_mut(&mut self) -> &mut Self {
        self
    }
}

fn comparing(copy: Position, reason: ComparisonReason) -> Phase<Position> {
    Phase::Comparing { copy, reason, replies: Vec::new() }
}

#[test]
fn a_table_follows_when_the_changes_have_reached_its_copy() {
    assert_eq!(Phase::default().after(NoRecords), Phase::Copying(Beginning));
    assert_eq!(Phase::Copying(Read).after(CopyAdvanced), Phase::Copying(Read));
    assert_eq!(Phase::Copying(Settled).after(CopyAdvanced), Phase::Following);
}

#[test]
fn an_outdated_table_is_compared_if_readers_can_have_all_its_rows() {
    assert_eq!(Phase::Copying(Half).after(Outdated(Columns)), Phase::Copying(Beginning));
    assert_eq!(Phase::Copying(Read).after(Outdated(Columns)), comparing(Beginning, Columns));
    assert_eq!(Phase::Following.after(Outdated(Columns)), comparing(Beginning, Columns));
}

#[test]
fn a_comparison_starts_again_with_the_stronger_reason() {
    assert_eq!(comparing(Settled, Report).after(Outdated(Columns)), comparing(Beginning, Columns));
    assert_eq!(comparing(Half, Columns).after(Outdated(Request)), comparing(Beginning, Columns));
}

#[test]
fn a_comparison_lasts_until_its_difference_is_published() {
    assert_eq!(comparing(Settled, Columns).after(CopyAdvanced), comparing(Settled, Columns));
    assert_eq!(comparing(Settled, Columns).after(Compared), Phase::Following);
}

#[test]
#[should_panic(expected = "only a whole copy is compared")]
fn half_a_copy_is_never_compared() {
    let _ = comparing(Half, Columns).after(Compared);
}

#[test]
#[should_panic(expected = "only a report ends without a difference")]
fn a_needed_comparison_is_never_abandoned() {
    let _ = comparing(Half, Columns).after(ReportEnded);
}

#[test]
fn a_stopped_table_gets_what_it_has_missed() {
    let interrupted = |phase: Phase<Position>| {
        [STOPPED, Outdated(Columns), Restarted, STOPPED, Continued].into_iter().fold(phase, Phase::after)
    };

    assert_eq!(interrupted(Phase::Copying(Half)), Phase::Copying(Beginning));
    assert_eq!(interrupted(Phase::Following), comparing(Beginning, MissedChanges));
    assert_eq!(interrupted(comparing(Half, Report)), comparing(Beginning, MissedChanges));
    assert_eq!(interrupted(Phase::Following.after(Stopped { may_copy: false })), Phase::Following);
}

#[test]
fn only_a_first_copy_survives_a_restart() {
    assert_eq!(Phase::Copying(Half).after(Restarted), Phase::Copying(Half));
    assert_eq!(comparing(Half, Columns).after(Restarted), comparing(Beginning, Columns));
    assert_eq!(comparing(Half, Report).after(Restarted), Phase::Following);
}

#[test]
fn comparisons_that_hold_changes_finish_together() {
    let mut tables = TrackedTables::from(BTreeMap::new());
    tables.insert("orders", comparing(Settled, Columns));
    tables.insert("items", comparing(Half, Columns));
    tables.insert("users", comparing(Settled, Request));
    assert_eq!(tables.finished_comparisons(), ["users"]);

    tables.apply(&"items", STOPPED);
    assert_eq!(tables.finished_comparisons(), ["orders", "users"]);
}
