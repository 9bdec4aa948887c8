//! Tests the shares of the disk and of the open files that the views of one owner get.

use std::path::Path;
use std::sync::Arc;

use daybook_world::DescriptorShares;

use super::{Disk, DiskBudget, DiskSpace, MIB};
use crate::resources::storage_ledger::StorageLedger;
use crate::types::options::ViewOptions;
use crate::types::phase::Phase;

#[test]
fn small_views_stop_when_their_owner_has_its_share_of_the_disk() {
    let options = ViewOptions::default();
    let disk = Disk { dir: Path::new("."), options: &options };
    let free_bytes = DiskSpace::of(disk.dir).unwrap().free_bytes;
    let ledger = Arc::new(StorageLedger::default());

    let admitted_views = |owner: Option<Arc<str>>| {
        let large = ledger.entry();
        DiskBudget::new(6 * free_bytes, Phase::Exact).enter(disk, (&large, &owner), (6 * free_bytes, 1));
        let entries = [(); 100].map(|()| ledger.entry());
        let is_admitted = |entry| {
            let mut budget = DiskBudget::new(0, Phase::Building);
            let used = budget.enter(disk, (entry, &owner), (MIB, 0));
            budget.admit(disk, used, 0, MIB).is_ok()
        };
        entries.iter().filter(|entry| is_admitted(entry)).count()
    };
    assert_eq!([admitted_views(Some("ann".into())), admitted_views(None)], [63, 100]);
}

#[test]
fn a_user_leaves_open_files_for_others() {
    let options = ViewOptions::default();
    let disk = Disk { dir: Path::new("."), options: &options };
    let total = DescriptorShares::of_process().stored_files as u64;
    let ledger = Arc::new(StorageLedger::default());
    let [first, second] = [(); 2].map(|()| ledger.entry());
    let fits = |entry, owner: &str, files| {
        let used = DiskBudget::new(0, Phase::Exact).enter(disk, (entry, &Some(owner.into())), (0, files));
        used.check_open_files().is_ok()
    };

    assert!(!fits(&first, "ann", total * 3 / 4 + 1));
    assert!(fits(&first, "ann", total * 3 / 4));
    assert!(!fits(&second, "ann", 1));
    assert!(fits(&second, "bob", total / 8));
}
