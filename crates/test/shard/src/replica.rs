//! A data shard with one replica, in the same process as its main shard.

use daybook_command::{PlanShard, ReportShard};
use daybook_handle::{Relay, Replica, Services, ShardHandle};
use daybook_types::ShardId;

use crate::TestShard;

/// A formed data shard whose relay runs while it leads. After [`TestShard::step_down`] it places nothing.
pub struct TestReplica {
    pub log: TestShard,
    main: ShardHandle,
    services: Services,
}

impl TestShard {
    /// Adds a data shard, which topics with `daybook.spread=true` then use.
    pub async fn add_data_shard(&self, id: ShardId) -> TestReplica {
        let main = self.handle();
        let plan = PlanShard { shard: id, generation: 0, nodes: vec![main.node()] };
        main.propose(plan).await.expect("it leads").expect("the shard is new");

        let log = Self::open(id, tempfile::tempdir().expect("a temporary directory can be created")).await;
        let replica = TestReplica::connect(main, log);
        replica.report().await;
        replica
    }
}

impl TestReplica {
    pub(crate) fn connect(main: ShardHandle, log: TestShard) -> Self {
        let handle = log.handle();
        let mut services = Services::new(log.handle());
        let relay = services.add(Relay { main: main.clone() });
        main.set_replica(handle.id(), Some(Replica { handle, relay }));
        Self { log, main, services }
    }

    /// Records its current term in the main shard, and waits until the relay runs in that term.
    pub async fn report(&self) {
        let shard = self.log.handle.id();
        let term = self.log.handle.leads().expect("the replica leads").term;
        let leader = self.main.shard_map().borrow().shards[&shard].wanted[0];
        let voters = vec![leader.node];
        let report = ReportShard { shard, term, leader, in_sync: voters.clone(), voters, completed: 1 };
        self.main.propose(report).await.expect("the main shard leads").expect("the term is current");

        while self.main.stager(shard).is_err() {
            tokio::task::yield_now().await;
        }
    }

    /// Stops the relay and unregisters the replica, whose log continues to run.
    pub async fn disconnect(self) -> TestShard {
        self.main.set_replica(self.log.handle.id(), None);
        self.services.stop().await;
        self.log
    }
}
