use datafusion::arrow::array::Int64Array;

use super::*;

const KEY: HotKey = HotKey { in_file: 0, variant: Variant::PLAIN };

fn column() -> Arc<HotColumn> {
    Arc::new(HotColumn::of(vec![Arc::new(Int64Array::from_iter_values(0..1000))], false).unwrap())
}

/// Reads a share of the column of each file, and returns the files in which it was hot.
fn scan(hot: &HotColumns, files: std::ops::Range<u64>, read_share: f32, now: Instant) -> Vec<u64> {
    let was_hot = |file: &u64| match hot.find(*file, &KEY, ColumnUse { read_share, bytes: column().bytes() }, now) {
        Lookup::Hot(_) => true,
        Lookup::Cold => false,
        Lookup::Wanted => {
            hot.keep(*file, &KEY, &column(), now);
            false
        }
    };
    files.filter(was_hot).collect()
}

#[test]
fn a_scan_of_more_than_fits_keeps_its_first_columns_until_others_are_used_more() {
    let hot = HotColumns::new(2 * column().bytes());
    (0..4).for_each(|file| hot.add_file(file));
    let begin = Instant::now();
    let after = |seconds| begin + Duration::from_secs(seconds);

    assert!(scan(&hot, 0..4, 0.01, after(0)).is_empty());
    assert!(scan(&hot, 0..4, 1.0, after(2)).is_empty());
    assert_eq!(scan(&hot, 0..4, 1.0, after(4)), [0, 1]);
    assert_eq!(scan(&hot, 0..4, 1.0, after(6)), [0, 1]);

    scan(&hot, 2..4, 1.0, after(8));
    scan(&hot, 2..4, 1.0, after(10));
    assert_eq!(scan(&hot, 2..4, 1.0, after(12)), [2, 3]);

    hot.remove_file(2);
    assert_eq!(scan(&hot, 2..4, 1.0, after(14)), [3]);
    hot.drop_idle(after(14) + IDLE_MAX);
    assert_eq!(hot.state.lock().bytes, 0);
}
