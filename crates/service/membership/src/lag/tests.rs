use super::*;

const NODE: NodeId = NodeId(4);

#[test]
fn a_lag_is_never_understated_and_the_history_stays_small() {
    let mut history = LagHistory::default();
    let end = 1_000_000;
    (1..=end).for_each(|second| history.note(Lsn(second), Duration::from_secs(second)));
    assert!(history.samples.len() <= SAMPLES_MAX);

    for behind in [0, 10, 5000, 900_000] {
        let lag = history.lag(NODE, Lsn(end - behind), Duration::from_secs(end + 1)).as_secs();
        assert!((behind..=behind + behind / 10).contains(&lag), "{lag} s for {behind} s");
    }
}

#[test]
fn a_new_leader_continues_the_lag_of_a_member_that_is_still_behind() {
    let report = MemberReport { lag_ms: Some(60_000), ..MemberReport::default() };
    let mut history = LagHistory::continuing(&[(NODE, report)].into());
    history.note(Lsn(100), Duration::ZERO);
    history.note(Lsn(110), Duration::from_secs(3));

    let lags = [50, 100, 110].map(|lsn| history.lag(NODE, Lsn(lsn), Duration::from_secs(5)).as_secs());
    assert_eq!(lags, [65, 2, 0]);
}
