//! The warning comes before a hold is lost.

use super::*;

/// One sample each second, with a limit of 1,000 bytes. A negative number means that the hold is lost.
fn last_of(samples: &[i64]) -> Distance {
    let mut track = HoldTrack::default();
    let mut distance = Distance::default();
    for (second, bytes) in (1..).zip(samples) {
        let timing = Timing { now: f64::from(second), interval: 1.0, stall: 3.0, warning: 60.0 };
        let hold = Hold { bytes: u64::try_from(*bytes).unwrap_or(0), bytes_max: 1000, is_lost: *bytes < 0 };
        distance = track.note(hold, Distance { status: ReaderStatus::Ok, ..Distance::default() }, timing);
    }
    distance
}

#[test]
fn a_small_hold_is_shown_without_a_warning() {
    let distance = last_of(&[0, 30, 60, 90]);
    assert_eq!((distance.held_bytes, distance.held_bytes_max), (Some(90), Some(1000)));
    assert_eq!((distance.status, distance.loss_cause), (ReaderStatus::Ok, None));
}

#[test]
fn a_hold_is_at_risk_if_it_grows_fast_or_has_half_of_its_limit() {
    let growing = last_of(&[0, 100, 200, 300]);
    assert_eq!((growing.status, growing.until_loss_seconds), (ReaderStatus::AtRisk, Some(7.0)));
    assert_eq!(last_of(&[300, 301, 302, 303]).status, ReaderStatus::Ok);

    let large = last_of(&[500, 500]);
    assert_eq!((large.status, large.loss_cause), (ReaderStatus::AtRisk, Some(LossCause::HeldChanges)));
}

#[test]
fn a_lost_hold_stays_visible_after_the_reader_has_loaded_again() {
    assert_eq!(last_of(&[900, -1, 0, 0]).status, ReaderStatus::Lost);
    assert_eq!(last_of(&[900, -1, 0, 0, 0]).status, ReaderStatus::Ok);
}
