use super::*;
use crate::shard_thread_permits::{CONNECTIONS_MAX, HEAVY_CONNECTIONS_MAX};

#[test]
fn heavy_writers_share_few_permits_and_return_them() {
    let permits = ShardThreadPermits::default();
    let is_on_shard_after = |placement: &mut Placement, requests: u32, demand: Demand| {
        (0..requests).for_each(|_| placement.count(demand, &permits));
        placement.permit.is_some()
    };

    let mut heavy: [Placement; HEAVY_CONNECTIONS_MAX] = Default::default();
    for placement in &mut heavy {
        assert!(!is_on_shard_after(placement, RUN_REQUESTS - 1, Demand::Heavy));
        assert!(is_on_shard_after(placement, 1, Demand::Heavy));
    }

    let mut late = Placement::default();
    assert!(!is_on_shard_after(&mut late, RUN_REQUESTS, Demand::Heavy));
    assert!(is_on_shard_after(&mut late, RUN_REQUESTS, Demand::Light));
    assert!(!is_on_shard_after(&mut late, 1, Demand::Heavy));

    assert!(is_on_shard_after(&mut heavy[0], RUN_REQUESTS, Demand::Light));
    assert!(is_on_shard_after(&mut late, RUN_REQUESTS, Demand::Heavy));

    heavy.iter_mut().chain([&mut late]).for_each(Placement::leave);
    assert_eq!(permits.all.available_permits(), CONNECTIONS_MAX);
    assert_eq!(permits.heavy.available_permits(), HEAVY_CONNECTIONS_MAX);
}
