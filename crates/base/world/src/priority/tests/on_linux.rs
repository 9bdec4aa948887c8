//! Tests of the hints that the portable fallbacks ignore.

use std::io::IoSlice;

use super::*;
use crate::platform::linux;
use crate::{Disk, DiskFile, RealDisk};

const MIB: u64 = 1024 * 1024;

#[test]
fn a_log_thread_keeps_its_nice_value_and_its_children_keep_the_usual_slice() {
    let in_new_thread = || {
        platform().lower_thread_priority(20);
        let usual = linux::scheduling().unwrap();
        mark_log_thread();

        let own = linux::scheduling().unwrap();
        assert_eq!(own.nice, usual.nice);
        assert_eq!(u128::from(own.slice_ns), if usual.slice_ns == 0 { 0 } else { LOG_SLICE.as_nanos() });
        assert_eq!(std::thread::spawn(linux::scheduling).join().unwrap().unwrap().slice_ns, usual.slice_ns);
    };
    std::thread::spawn(in_new_thread).join().unwrap();
}

#[test]
fn a_scan_evicts_what_it_has_loaded_and_nothing_else() {
    // The usual temporary directory can be in memory.
    let dir = std::env::current_exe().unwrap().with_extension(format!("scan-{}", std::process::id()));
    let disk = RealDisk::open(&dir).unwrap();
    let [recent, old] = [("recent", 4 * MIB), ("old", 96 * MIB)].map(|(name, bytes)| {
        let file = disk.create(Path::new(name)).unwrap();
        file.write_all_at(&[IoSlice::new(&vec![1; bytes as usize])], 0).unwrap();
        file.sync_data().unwrap();
        file
    });
    platform().evict(&File::open(dir.join("old")).unwrap(), 0..96 * MIB);

    set_scan_cache_bytes(48 * MIB);
    scan_step(|| loaded_by_reading(&*recent) + loaded_by_reading(&*old));
    let loaded = [&recent, &old, &old].map(|file| loaded_by_reading(&**file));
    std::fs::remove_dir_all(dir).unwrap();

    assert_eq!(loaded[0], 0, "the recent file was in the cache before the scan");
    assert!(loaded[1] >= 40 * MIB, "the scan has left too much in the cache: {loaded:?}");
    assert_eq!(loaded[2], 0, "other reads evict nothing");
}

#[test]
fn a_cold_scan_yields_to_the_fsync_of_another_process() {
    static RUNNING: AtomicU64 = AtomicU64::new(0);
    share_running_syncs(&RUNNING);

    let file = tempfile::NamedTempFile::new_in(std::env::current_exe().unwrap().parent().unwrap()).unwrap();
    let content = Vec::from_iter((0..2 * MIB + 99).map(|at| (at % 251) as u8));
    std::fs::write(&file, &content).unwrap();
    file.as_file().sync_data().unwrap();
    platform().evict(file.as_file(), 0..4 * MIB);

    let began = Instant::now();
    let mut read = vec![0; content.len() - 7];
    RUNNING.fetch_add(1, Relaxed);
    scan_file(file.as_file(), file.path(), &mut read, 7).unwrap();
    RUNNING.fetch_sub(1, Relaxed);

    assert!(read == content[7..]);
    assert!(lock(&DISK_TIME).used_until > Some(began));
}

#[test]
fn waiting_for_the_disk_reaches_it_although_the_file_is_cached() {
    let path = std::env::current_exe().unwrap();
    File::open(&path).unwrap().read_exact_at(&mut [0; 8192], 0).unwrap();

    let before = platform().thread_usage().loaded_bytes;
    platform().wait_for_disk(&path);
    assert!(platform().thread_usage().loaded_bytes > before);
}

fn loaded_by_reading(file: &dyn DiskFile) -> u64 {
    let before = platform().thread_usage().loaded_bytes;
    let mut buffer = vec![0; 256 * 1024];
    for at in (0..file.len().unwrap()).step_by(buffer.len()) {
        file.read_at(&mut buffer, at).unwrap();
    }
    platform().thread_usage().loaded_bytes - before
}
