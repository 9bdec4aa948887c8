//! Moves the leadership away from a member that cannot write to the bucket while another one can.
//!
//! Only the leader uploads the log, so a broken route or wrong credentials on that member would stop all backups. While
//! uploads fail, each member tries to write a small object, and reports the result. If all fail, the bucket itself is
//! down, and the leadership stays.
//!
//! A `Tier` does the work in the bucket for one *shard*, which is a Raft group. Shard 0 is the main one.
//! `AbilityChecks` runs the given checks when they are needed, and publishes their results to the other members.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use daybook_handle::{AbilityChecks, ShardHandle, Work, WorkCheck, WorkKind};
use daybook_shard::ShardControl;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::positions::MAIN;
use crate::tier::Tier;

impl Tier {
    /// Never returns. `control` belongs to the shard of this tier. All shards use the result of `main`, which is shard 0.
    pub(crate) async fn check_writes(self: Arc<Self>, main: ShardHandle, control: ShardControl) {
        let mut checks = AbilityChecks::new(WorkKind::Bucket);
        loop {
            sleep(AbilityChecks::INTERVAL).await;
            if self.shard == MAIN && main.is_replicated() {
                checks.run(&main.clone().into(), vec![self.work_check()]).await;
            }
            // A member is *avoided* when its checks have failed while another member's have succeeded.
            control.set_unfit_to_lead("it cannot write to the bucket", main.is_avoided_by(WorkKind::Bucket));
        }
    }

    fn work_check(self: &Arc<Self>) -> WorkCheck {
        let tier = Arc::clone(self);
        let check = async move { spawn_blocking(move || tier.try_write()).await.map_err(|error| error.to_string())? };
        let is_failing = !self.failing_tasks.lock().is_empty();
        WorkCheck { work: Work::BUCKET, name: self.bucket.to_string(), is_failing, check: Box::pin(check) }
    }

    /// An idle follower only reads from the bucket, which does not show that it could upload.
    fn try_write(&self) -> Result<(), String> {
        if !self.is_owner.load(Ordering::Acquire) {
            return Err("the bucket has not confirmed that this data directory may write to it".to_owned());
        }

        let name = format!("write-check-{}", self.owner);
        self.bucket
            .put(&name, Bytes::new())
            .and_then(|()| self.bucket.delete([name]))
            .map_err(|error| error.to_string())
    }
}
