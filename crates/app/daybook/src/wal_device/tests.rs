//! Moves of the WAL, and the links that must not be followed.

use tempfile::{TempDir, tempdir};

use super::*;
use crate::SHARD;

fn with_log(root: &TempDir, shard: ShardId) -> (DataDir, [PathBuf; 3]) {
    let data = DataDir::open(&root.path().join("data"), 1).unwrap();
    let names = names(&data.path.join(Storage::shard_dir(shard)));
    fs::create_dir_all(&names[0]).unwrap();
    fs::write(names[0].join("entries"), "all").unwrap();
    (data, names)
}

fn count_files(dir: &Path) -> usize {
    fs::read_dir(dir).unwrap().count()
}

#[test]
fn an_interrupted_move_leaves_one_whole_log() {
    for steps_done in 0..=5 {
        let [root, device] = [(); 2].map(|()| tempdir().unwrap());
        let (data, [wal, new, old]) = with_log(&root, SHARD);
        let target = device.path().join("log");
        let steps: [&dyn Fn() -> io::Result<()>; 5] = [
            &|| symlink(&target, &new),
            &|| fs::create_dir(&target),
            &|| copy_log(&wal, &target),
            &|| fs::rename(&wal, &old),
            &|| fs::rename(&new, &wal),
        ];
        steps.iter().take(steps_done).for_each(|step| step().unwrap());

        data.check_wal(SHARD).unwrap();
        assert_eq!(fs::read_to_string(wal.join("entries")).unwrap(), "all");
        assert_eq!([wal.is_symlink(), target.exists()], [steps_done >= 4; 2], "after {steps_done} steps");
        assert!(!is_present(&new) && !is_present(&old));
    }
}

#[test]
fn a_missing_device_and_a_second_data_directory_are_refused() {
    let [root, device] = [(); 2].map(|()| tempdir().unwrap());
    let (data, [wal, ..]) = with_log(&root, SHARD);
    data.move_wal(SHARD, device.path()).unwrap();
    let target = target_of(&wal).unwrap();
    let other = root.path().join("other");
    fs::rename(&data.path, &other).unwrap();
    drop(data);

    assert!(matches!(DataDir::open_existing(&other), Err(DataDirError::WalOfOther { .. })));
    fs::remove_file(owner_file(&target)).unwrap();
    DataDir::open_existing(&other).unwrap();

    drop(device);
    assert!(matches!(DataDir::open_existing(&other), Err(DataDirError::WalMissing { .. })));
}

#[test]
fn a_replica_leaves_nothing_on_any_device() {
    let [root, first, second] = [(); 3].map(|()| tempdir().unwrap());
    let shard = ShardId(7);
    let (data, [wal, ..]) = with_log(&root, shard);
    let other_files = count_files(&data.path) - 1;
    data.set_incarnation(shard, 3).unwrap();

    for device in [&first, &second, &second] {
        data.move_wal(shard, device.path()).unwrap();
    }
    assert_eq!(fs::read_to_string(wal.join("entries")).unwrap(), "all");
    assert_eq!([first.path(), second.path()].map(count_files), [0, 2]);
    assert_eq!(data.shards().unwrap(), [shard]);

    data.delete_replica(shard).unwrap();
    assert_eq!([&data.path, second.path()].map(count_files), [other_files, 0]);
}
