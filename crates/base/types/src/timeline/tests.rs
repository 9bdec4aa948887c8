use super::*;

/// Timeline `a` follows LSN 10 of the first timeline, and timeline `b` follows LSN 20.
fn restored_twice() -> Timelines {
    let mut timelines = Timelines::default();
    timelines.branch(0xa, Lsn(10), TimestampMs(500));
    timelines.branch(0xb, Lsn(20), TimestampMs(100));
    timelines
}

#[test]
fn an_lsn_is_valid_up_to_the_end_of_its_timeline() {
    let timelines = restored_twice();
    let texts = [0, 10, 11, 20, 21].map(|lsn| timelines.locate(Lsn(lsn)).to_string());
    assert_eq!(texts, ["0", "10", "11:000000000000000a", "20:000000000000000a", "21:000000000000000b"]);

    let check = |text: &str| timelines.check(text.parse().unwrap());
    assert_eq!(texts.map(|text| check(&text).unwrap().0), [0, 10, 11, 20, 21]);
    assert_eq!(check("11"), Err(OtherHistory::Lost { lsn: Lsn(11), kept: Lsn(10) }));
    assert_eq!(check("21:000000000000000a"), Err(OtherHistory::Lost { lsn: Lsn(21), kept: Lsn(20) }));
    assert_eq!(check("11:000000000000000c"), Err(OtherHistory::UnknownTimeline { id: TimelineId(0xc) }));

    for text in ["", "1:", "1:a", ":000000000000000a", "1:000000000000000a:1"] {
        assert_eq!(text.parse::<TimelineLsn>(), Err(()), "{text}");
    }
}

#[test]
fn a_timeline_begins_later_than_its_parent_and_has_other_producer_ids() {
    let mut timelines = restored_twice();
    assert_eq!(timelines.branches[1].began, TimestampMs(501));

    let producer = ProducerId(timelines.producer_id_base() + 7);
    assert!(!timelines.is_earlier_producer(producer));
    assert!(timelines.is_earlier_producer(ProducerId(7)));

    timelines.branch(0xb + PRODUCER_PREFIXES - 1, Lsn(20), TimestampMs(600));
    assert!(timelines.is_earlier_producer(producer));
}

#[test]
fn the_first_timeline_of_a_cluster_never_changes() {
    assert_eq!(TimelineId::first_of("a").to_string(), "af63dc4c8601ec8c");
}
