//! Tests which watermark is proposed for a table, given the latest event time of each partition and how long it has
//! been idle. A watermark is the event time before which the table expects no more records.

use std::time::Duration;

use daybook_table::Watermark;

use super::watermark_us;

const ACTIVE: Duration = Duration::ZERO;
const IDLE: Duration = Duration::from_secs(60);
const NOW_US: i64 = 1000;
const CLAUSE: Watermark = Watermark { column: 0, delay_us: 5, idle_us: None };

#[test]
fn the_slowest_active_partition_determines_the_watermark() {
    let of = |other, current| watermark_us(CLAUSE, &[(Some(200), ACTIVE), other], current, NOW_US);

    assert_eq!(of((Some(100), ACTIVE), None), Some(95));
    assert_eq!(of((Some(100), IDLE), None), Some(195));
    assert_eq!(of((None, ACTIVE), None), None);
    assert_eq!(of((Some(100), ACTIVE), Some(195)), None);
    assert_eq!(watermark_us(CLAUSE, &[(Some(5000), ACTIVE)], None, NOW_US), Some(995));
}

#[test]
fn an_idle_table_follows_the_clock_only_if_it_declares_that_and_had_a_record() {
    let declared = Watermark { idle_us: Some(1), ..CLAUSE };
    let partitions = [(Some(200), IDLE), (Some(100), IDLE)];

    assert_eq!(watermark_us(CLAUSE, &partitions, None, NOW_US), Some(195));
    assert_eq!(watermark_us(declared, &partitions, None, NOW_US), Some(995));
    assert_eq!(watermark_us(declared, &[(None, IDLE)], None, NOW_US), None);
    assert_eq!(watermark_us(declared, &[(None, IDLE)], Some(1), NOW_US), Some(995));
}
