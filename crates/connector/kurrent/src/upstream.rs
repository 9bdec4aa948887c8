//! Runs the source that imports KurrentDB, by implementing the trait that all kinds of sources share.
//!
//! A run connects, reads the events after its stored position, and then subscribes to new ones. If a user has requested
//! a *promotion*, which ends the import, the run waits until no more events arrive, and copies the persistent
//! subscriptions.

use std::time::Duration;

use async_trait::async_trait;
use daybook_connector_api::source::{CaptureError, SourceContext, Upstream};
use daybook_connector_statements::source::{Promotion, SourceState};
use daybook_handle::ServiceHandle;
use daybook_queues::persistent_subscription::Subscriptions;

use crate::client::Client;
use crate::import::{Import, omits_acl, partitions};
use crate::{positions, subscriptions};

/// A promotion completes only after this time without a new event.
const QUIET: Duration = Duration::from_secs(1);
const STILL_WRITTEN: &str = "clients still append to KurrentDB; stop them to complete the promotion";

/// `CREATE SOURCE … FROM KURRENTDB`
pub(crate) struct KurrentUpstream {
    pub subscriptions: ServiceHandle<Subscriptions>,
}

#[async_trait]
impl Upstream for KurrentUpstream {
    /// Checks the options and the connection, and warns about subscriptions that would not be copied. Creates nothing.
    async fn examine(&self, context: &SourceContext, _is_new: bool) -> Result<Vec<String>, CaptureError> {
        partitions(context.source.options())?;
        omits_acl(context.source.options())?;
        subscriptions::examine(context, &Client::connect(&context.source.resolve()?).await?).await
    }

    /// Translates a subscriber's checkpoint in KurrentDB to the position of the same event here.
    async fn map_position(&self, context: &SourceContext, position: &str) -> Result<u64, CaptureError> {
        positions::map_checkpoint(context, position).await
    }

    async fn run(&self, context: &SourceContext) -> Result<(), CaptureError> {
        let client = Client::connect(&context.source.resolve()?).await?;
        let mut import = Import::resume(context, client.end).await?;

        context.status.send_modify(|status| status.state = SourceState::Copying);
        import.copy(client.read_all(import.position()).await?).await?;

        if context.source.promotion == Promotion::None {
            context.status.send_modify(|status| status.state = SourceState::Streaming);
            import.copy(client.subscribe(import.position()).await?).await?;
            return Err(CaptureError::new("KurrentDB has ended the subscription"));
        }

        loop {
            tokio::time::sleep(QUIET).await;
            if import.copy(client.read_all(import.position()).await?).await? == 0 {
                return subscriptions::copy(context, &client, &self.subscriptions.get()?).await;
            }
            context.status.send_modify(|status| status.warnings = vec![STILL_WRITTEN.to_owned()]);
        }
    }
}
