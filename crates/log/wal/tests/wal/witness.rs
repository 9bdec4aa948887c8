//! The file that records what the log must contain.

use std::path::Path;
use std::sync::Arc;

use daybook_test_harness::disk::FaultDisk;
use daybook_types::{Lsn, Term};
use daybook_wal::{Witness, Witnessed};
use daybook_world::Disk;

const PATH: &str = "shard-0.witness";

fn open(disk: &FaultDisk) -> Witness {
    Witness::open(Arc::new(disk.clone()), PATH.into()).unwrap()
}

fn content(lsn: u64) -> Witnessed {
    Witnessed {
        applied: (Term(1), Lsn(lsn / 2)),
        hard_state: "vote".into(),
        acknowledged: Some((Term(2), Lsn(lsn))),
        synced: None,
        is_log_incomplete: true,
    }
}

#[test]
fn a_change_survives_a_kill_and_a_power_failure_leaves_one_whole_version() {
    for seed in 0..20 {
        let disk = FaultDisk::new();
        let witness = open(&disk);
        witness.set(content(1)).unwrap();
        witness.update(|known| *known = content(2)).unwrap();

        assert_eq!(open(&disk).get(), Some(content(2)));
        assert!([content(1), content(2)].contains(&open(&disk.power_cut(seed)).get().unwrap()));
    }
}

#[test]
fn all_damage_is_noticed_and_a_sync_repairs_it() {
    let disk = FaultDisk::new();
    let path = Path::new(PATH);
    let witness = open(&disk);
    witness.set(content(1)).unwrap();
    let check = || {
        assert_eq!(open(&disk).get(), None);
        witness.sync().unwrap();
        assert_eq!(open(&disk).get(), Some(content(1)));
    };

    for byte in 0..disk.contents(path).unwrap().len() as u64 {
        for bit in 0..8 {
            disk.flip_bit(path, byte, bit);
            check();
        }
        disk.open(path).unwrap().set_len(byte).unwrap();
        check();
    }

    disk.remove(path).unwrap();
    check();
}
