//! When a member must assume that it has lost writes.

use super::Remembered;

#[test]
fn only_a_reboot_after_unsynced_writes_counts_as_loss_and_a_restart_does_not_clear_it() {
    let mut remembered = Remembered::default();
    for (boot, syncs_always, is_lost) in
        [("a", true, false), ("b", false, false), ("b", false, false), ("c", true, true), ("c", true, true)]
    {
        remembered.note_start(boot.to_owned(), syncs_always);
        remembered = toml::from_str(&toml::to_string(&remembered).unwrap()).unwrap();
        assert_eq!(remembered.may_have_lost_writes, is_lost, "boot {boot}");
    }
}
