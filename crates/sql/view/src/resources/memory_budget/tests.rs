//! Tests how the one memory limit for all tables and views is divided among them and their large steps.

use super::MemoryBudget;

const MIB: usize = 1 << 20;

#[test]
fn large_views_share_what_small_views_leave() {
    let budget = MemoryBudget::new(100 * MIB);
    let [small, first, second] = [(); 3].map(|()| budget.share());

    assert_eq!(small.claim(10 * MIB), 100 * MIB);
    assert_eq!(first.claim(85 * MIB), 90 * MIB);
    assert_eq!(second.claim(20 * MIB), 70 * MIB);
    assert_eq!(second.claim(60 * MIB), 45 * MIB);
    assert_eq!(first.claim(85 * MIB), 45 * MIB);

    drop(second);
    assert_eq!(first.claim(85 * MIB), 90 * MIB);
}

#[test]
fn the_shares_of_any_number_of_relations_and_steps_fit() {
    let budget = MemoryBudget::new(100 * MIB);
    let shares = Vec::from_iter((0..1000).map(|_| budget.share()));
    for share in &shares {
        share.claim(MIB);
    }

    let steps = Vec::from_iter(shares.iter().take(10).map(|share| share.begin_large_step()));
    let state_bytes: usize = shares.iter().map(|share| share.claim(MIB)).sum();
    assert!(state_bytes + steps.len() * shares[0].step_bytes_max() <= 100 * MIB);

    drop(steps);
    assert_eq!(shares[0].claim(MIB), 100 * MIB / 1000);
}

#[test]
fn a_user_gets_no_more_memory_with_more_views() {
    let budget = MemoryBudget::new(100 * MIB);
    let many = [(); 10].map(|()| budget.share());
    for share in &many {
        share.set_owner(Some("ann".into()));
        share.claim(20 * MIB);
    }

    assert_eq!(budget.share().claim(80 * MIB), 50 * MIB);
    let table = budget.share();
    table.claim(30 * MIB);
    assert_eq!(many[0].claim(20 * MIB), 7 * MIB);
}
