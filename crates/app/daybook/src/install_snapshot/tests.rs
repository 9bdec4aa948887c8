//! An installation that is interrupted after each of its steps.

use super::*;
use crate::SHARD;

#[test]
fn an_open_finds_the_old_checkpoint_or_the_new_one() {
    for steps_done in 0..=7 {
        let root = tempfile::tempdir().unwrap();
        let data = DataDir::open(root.path(), 1).unwrap();
        let shard = root.path().join("shard-0");
        let accepted = accepted_dir(root.path(), SHARD);
        fs::create_dir_all(shard.join("wal/vote")).unwrap();
        let mut steps: Vec<Box<dyn Fn() + '_>> = vec![Box::new(move || data.accept_snapshot(SHARD).unwrap())];
        for part in PARTS {
            fs::create_dir_all(shard.join(part).join("old")).unwrap();
            fs::create_dir_all(incoming_snapshot_dir(root.path(), SHARD).join(part).join("new")).unwrap();
            let shard = &shard;
            let accepted = &accepted;
            steps.push(Box::new(move || fs::remove_dir(shard.join(part).join("old")).unwrap()));
            steps.push(Box::new(move || fs::remove_dir(shard.join(part)).unwrap()));
            steps.push(Box::new(move || fs::rename(accepted.join(part), shard.join(part)).unwrap()));
        }
        steps.into_iter().take(steps_done).for_each(|step| step());

        DataDir::open_existing(root.path()).unwrap();
        for part in PARTS {
            let names: Vec<_> =
                fs::read_dir(shard.join(part)).unwrap().map(|entry| entry.unwrap().file_name()).collect();
            assert_eq!(names, [if steps_done == 0 { "old" } else { "new" }], "{part} after {steps_done} steps");
        }
        assert!(shard.join("wal/vote").exists() && !accepted.exists());
    }
}
