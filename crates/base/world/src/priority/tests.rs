#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod on_linux;

use super::*;

#[test]
fn any_number_of_scans_share_half_of_the_time_equally() {
    let step = Duration::from_millis(4);
    for scans in [1, 2, 10] {
        let start = Instant::now();
        let mut time = DiskTime { used_until: None };
        let mut readers = vec![(start, 0_u32); scans as usize];
        while let Some((at, steps)) = readers.iter_mut().min().filter(|(at, _)| *at < start + 2000 * step) {
            *at += step;
            *at += time.charge(step, *at);
            *steps += 1;
        }
        assert!(readers.iter().all(|(_, steps)| steps.abs_diff(1000 / scans) <= 1), "{readers:?}");
    }
}

#[test]
fn a_short_read_beside_long_scans_pauses_briefly() {
    let now = Instant::now();
    let mut time = DiskTime { used_until: Some(now + PAUSE_MAX) };
    let step = Duration::from_micros(100);
    assert_eq!(time.charge(step, now), step * PAUSE_FACTOR_MAX);
}

#[test]
fn a_stalled_disk_causes_one_limited_pause() {
    let now = Instant::now();
    let mut time = DiskTime { used_until: None };
    assert_eq!(time.charge(Duration::from_secs(60), now), PAUSE_MAX);

    let step = Duration::from_millis(1);
    assert_eq!(time.charge(step, now + PAUSE_MAX + step), step);
}
