//! How the budget is divided.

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
