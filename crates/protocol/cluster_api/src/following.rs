//! Lets `daybook cluster status` and `daybook cluster promote` work on the server of `daybook restore --follow`.
//!
//! Such a server is not a member of a cluster. It is a read-only copy that applies the log which another cluster
//! uploads to its bucket. The node implements the trait, and the routes below `/cluster` call it.

use std::fmt;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{PromoteRequest, PromotionReport};

/// The task that applies the log in the bucket.
#[async_trait]
pub trait BucketFollower: Send + Sync {
    fn status(&self) -> FollowStatus;

    /// Applies what remains in the bucket. With the confirmation, the server then restarts as an ordinary node.
    async fn promote(&self, request: PromoteRequest) -> Result<PromotionReport, String>;
}

/// How current a server is that follows a bucket.
#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
pub struct FollowStatus {
    pub url: String,
    /// The followed cluster.
    pub cluster_id: String,
    pub lsn: u64,
    /// The age of the last applied entry. It also grows while the followed cluster is idle, or does not upload its log.
    pub last_entry_age_seconds: f64,
    /// Everything in the bucket that is older than this is applied.
    pub lag_seconds: f64,
    /// Why the server does not advance.
    pub problem: Option<String>,
}

impl fmt::Display for FollowStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { url, cluster_id, lsn, last_entry_age_seconds, lag_seconds, problem } = self;
        writeln!(f, "this server is read-only, and follows cluster {cluster_id} in {url}")?;
        write!(
            f,
            "it has LSN {lsn}, written {last_entry_age_seconds:.1} s ago, and is {lag_seconds:.1} s behind the bucket"
        )?;
        problem.iter().try_for_each(|problem| write!(f, "\nit does not advance: {problem}"))
    }
}
