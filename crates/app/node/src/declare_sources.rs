//! In a cluster, a member applies the sources of its configuration file when it first leads. The restart of a follower
//! therefore changes nothing for the other members.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use daybook_capture::Sources;
use daybook_shards::{Service, ShardHandle, StopSignal};
use daybook_source::SourceDefinition;

#[derive(Clone)]
pub(crate) struct DeclareSources {
    pub defined: Vec<SourceDefinition>,
    pub is_done: Arc<AtomicBool>,
}

impl Service for DeclareSources {
    const NAME: &'static str = "declare_sources";
    type Api = ();

    fn start(&self, shard: ShardHandle, stop: StopSignal) -> ((), impl Future<Output = ()> + Send + 'static) {
        ((), stop.cancel(self.clone().declare(shard)))
    }
}

impl DeclareSources {
    async fn declare(self, shard: ShardHandle) {
        if self.is_done.load(Ordering::Relaxed) {
            return;
        }
        match Sources::declare(&shard, self.defined).await {
            Ok(()) => self.is_done.store(true, Ordering::Relaxed),
            Err(error) => tracing::error!(%error, "cannot apply the sources of the configuration file in this term"),
        }
    }
}
