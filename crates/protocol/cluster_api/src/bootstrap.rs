//! Lets empty nodes with identical settings form exactly one cluster.
//!
//! Only the node at the lowest address founds it, and only when all listed nodes answer that they are empty and have the
//! same list. A majority would not be enough: the node that does not answer may have all the data.
//!
//! The list is the setting `cluster.join`. If any listed node is a member of a cluster already, this node joins that
//! cluster instead. The *port* is the one on which nodes call each other.

use std::sync::Arc;
use std::time::Duration;

use daybook_command::MemberId;
use daybook_listen::Task;
use futures::future::join_all;

use crate::peer::wire::Identity;
use crate::peer::{Host, Incoming, Network, PeerError, PeerPort};

const ASK_INTERVAL: Duration = Duration::from_millis(250);

/// What an empty node has to do.
#[derive(Debug, PartialEq, Eq)]
pub enum FirstStart {
    Found,
    /// Members answer at these addresses.
    Join(Vec<String>),
}

/// Answers on `port` and asks the nodes at `addresses` until the decision is safe, without a time limit. Closes the port.
pub async fn bootstrap(port: PeerPort, network: Network, mut addresses: Vec<String>) -> FirstStart {
    addresses.sort();
    addresses.dedup();
    let (deciding, decided) = tokio::sync::oneshot::channel::<()>();
    let answer =
        port.run(network.clone(), Arc::new(EmptyNode(addresses.clone())), true, async { decided.await.unwrap_or(()) });

    let ask = async {
        let _deciding = deciding;
        let mut logged = String::new();
        loop {
            let answers = join_all(addresses.iter().map(|address| network.identify(address))).await;
            match decide(network.credentials().process, &addresses, &answers) {
                Ok(start) => return start,
                Err(reason) if reason != logged => {
                    tracing::info!(reason, "waiting to form a cluster");
                    logged = reason;
                }
                Err(_) => {}
            }
            tokio::time::sleep(ASK_INTERVAL).await;
        }
    };
    tokio::join!(ask, answer).0
}

/// The error is the reason to wait. `process` identifies this process, and each answer has the same kind of number.
/// That is how a node recognizes its own address in the list.
fn decide(process: u64, addresses: &[String], answers: &[Result<Identity, PeerError>]) -> Result<FirstStart, String> {
    let nodes = || addresses.iter().zip(answers);
    let members = nodes().filter(|(_, answer)| answer.as_ref().is_ok_and(|node| node.member.is_some()));
    let members: Vec<_> = members.map(|(address, _)| address.clone()).collect();
    if !members.is_empty() {
        return Ok(FirstStart::Join(members));
    }

    let mut processes = Vec::new();
    for (address, answer) in nodes() {
        let node = answer.as_ref().map_err(|error| format!("{address}: {error}"))?;
        if node.initial_members != addresses {
            return Err(format!("{address} has other addresses in cluster.join; give all nodes the same list"));
        }
        if processes.contains(&node.process) {
            return Err(format!("{address} is a second address of one node; list each node once in cluster.join"));
        }
        processes.push(node.process);
    }

    match processes.first() == Some(&process) {
        true => Ok(FirstStart::Found),
        false => Err("the node with the lowest address has not founded it yet".to_owned()),
    }
}

/// A node without a running shard. It has the addresses of the nodes with which it would form a cluster.
pub(crate) struct EmptyNode(pub Vec<String>);

impl Host for EmptyNode {
    fn has_users(&self) -> bool {
        false
    }

    fn is_removed(&self, _: MemberId) -> bool {
        false
    }

    fn initial_members(&self) -> Vec<String> {
        self.0.clone()
    }

    /// Closes the connection, so that a node that wants to join tries another address.
    fn serve(self: Arc<Self>, _: Incoming) -> Task {
        Box::pin(async {})
    }
}

#[cfg(test)]
mod tests;
