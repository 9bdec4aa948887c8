use super::*;

#[test]
fn a_range_is_counted_again_when_a_quarter_of_it_can_have_changed() {
    let mut ranges = WideRanges::default();
    ranges.note(1, 4000);
    ranges.note(2, 10);
    assert!(ranges.has_about(1, 4000));
    assert!(!ranges.has_about(1, 16_000));
    assert!(!ranges.has_about(2, 10));

    ranges.note_changes(999);
    assert!(ranges.has_about(1, 4000));
    ranges.note_changes(1);
    assert!(!ranges.has_about(1, 4000));
}
