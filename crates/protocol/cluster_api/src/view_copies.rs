//! Copies the state of a materialized view or a stored table from one member to another.
//!
//! Each member normally computes its own. But if retention has removed the input, a new member cannot, and needs the
//! state of another one. The view decides when, and from which member. This file has both ends of the transfer, which
//! sends the state as *pages* of entries at a limited rate.
//!
//! `Local` (`local.rs`) is this member. `views` reaches its views once they have started, and `dump` returns the pages
//! of one. `main` is shard 0, whose `paced` waits for the rate limit. An empty page marks the end, both between members
//! and in the channel to the view.

use std::sync::Weak;

use bytes::Bytes;
use daybook_types::NodeId;
use daybook_view::OtherMembers;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;

use crate::local::Local;
use crate::peer::wire::SnapshotPart;
use crate::peer::wire::snapshot_part::Kind;
use crate::peer::{MemberStream, PeerError};
use crate::requests::ToMember;
use crate::snapshot::{TransferError, receive};

const PAGES_QUEUED_MAX: usize = 2;

#[derive(Debug)]
pub struct ViewFetcher {
    /// Weak, because the member holds the views.
    pub local: Weak<Local>,
    pub runtime: Handle,
}

impl OtherMembers for ViewFetcher {
    fn fetch(&self, node: NodeId, name: String) -> mpsc::Receiver<Result<Bytes, String>> {
        let (pages, receiver) = mpsc::channel(PAGES_QUEUED_MAX);
        let Some(local) = self.local.upgrade() else { return receiver };
        self.runtime.spawn(async move {
            let fetched = tokio::select! {
                fetched = local.fetch_view(node, name, &pages) => fetched,
                () = pages.closed() => return,
            };
            let _ = pages.send(fetched.map(|()| Bytes::new()).map_err(|error| error.to_string())).await;
        });
        receiver
    }
}

impl Local {
    /// Sends the pages, and then an empty one or an error.
    pub(crate) async fn send_view(
        &self,
        mut stream: MemberStream<SnapshotPart, ()>,
        name: &str,
    ) -> Result<(), PeerError> {
        let sent = self.send_pages(&mut stream, name).await;
        stream.send(&self.main.paced(sent.map(|()| Kind::Data(Bytes::new()))).await).await
    }

    async fn send_pages(&self, stream: &mut MemberStream<SnapshotPart, ()>, name: &str) -> Result<(), TransferError> {
        let views = self.views.get().ok_or(TransferError::ViewsNotStarted)?;
        let mut pages = views.dump(Some(name)).await.map_err(TransferError::View)?;
        while let (Some(page), rest) = spawn_blocking(move || (pages.next(), pages)).await? {
            let page = Kind::Data(page.map_err(TransferError::View)?);
            stream.send(&self.main.paced(Ok(page)).await).await?;
            pages = rest;
        }
        Ok(())
    }

    async fn fetch_view(
        &self,
        node: NodeId,
        name: String,
        pages: &mpsc::Sender<Result<Bytes, String>>,
    ) -> Result<(), TransferError> {
        let address = self.address_of_node(node).ok_or(TransferError::Removed)?;
        let mut stream =
            self.main.network.credentials().open(&address, self.main.shard.id(), ToMember::view(name)).await?;
        loop {
            match receive(&mut stream).await? {
                // The copied state can be ahead of this member's log. So apply all acknowledged entries before
                // reporting the end.
                Kind::Data(page) if page.is_empty() => return Ok(self.main.shard.catch_up().await?),
                Kind::Data(page) => pages.send(Ok(page)).await.map_err(|_| TransferError::Cancelled)?,
                _ => return Err(PeerError::Protocol.into()),
            }
        }
    }
}
