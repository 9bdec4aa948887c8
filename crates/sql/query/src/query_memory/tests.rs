//! Tests how the memory for queries is divided among users. They reserve from a pool of 1,600 bytes.

use super::*;

/// Reserves as much as possible.
fn fill(memory: &Arc<QueryMemory>, user: Option<&str>, can_spill: bool) -> MemoryReservation {
    let reservation = MemoryConsumer::new("test").with_can_spill(can_spill).register(&memory.pool(user));
    while reservation.try_grow(1).is_ok() {}
    reservation
}

#[test]
fn each_user_leaves_memory_for_the_next() {
    let memory = QueryMemory::new(1600, 75);
    let held = [Some("ann"), Some("ann"), Some("bob"), None].map(|user| fill(&memory, user, false));
    assert_eq!(held.each_ref().map(MemoryReservation::size), [1200, 0, 300, 100]);

    drop(held);
    assert!(memory.by_user.lock().is_empty());
    assert_eq!(fill(&memory, None, true).size(), 1600);
}

#[test]
fn idle_operators_that_could_spill_leave_memory_for_other_users() {
    let memory = QueryMemory::new(1600, 75);
    let held = Vec::from_iter((0..100).map(|_| fill(&memory, Some("ann"), true)));
    assert_eq!(held.iter().map(MemoryReservation::size).sum::<usize>(), 1400);

    assert_eq!(fill(&memory, Some("bob"), false).size(), 150);
    assert_eq!(fill(&memory, Some("bob"), true).size(), 600);
}

#[test]
fn the_merge_of_a_sort_gets_memory_that_its_threads_have_taken() {
    let pool = QueryMemory::new(1000, 75).pool(None);
    let sort = MemoryConsumer::new("ExternalSorter[0]").with_can_spill(true).register(&pool);
    sort.try_grow(1000).unwrap();

    assert!(MemoryConsumer::new("JoinInput").register(&pool).try_grow(100).is_err());
    MemoryConsumer::new("SortPreservingMergeExec[0]").register(&pool).try_grow(100).unwrap();
}
