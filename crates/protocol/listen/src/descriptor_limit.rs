//! Keeps clients from taking the file descriptors that storage needs. All listeners of a process share one count.
//!
//! For example, with a limit of 1,024 open files, clients get 512 descriptors, and end users get none once 384 are in
//! use. *End users* are the customers of an application, who sign in with a JWT.

use std::os::fd::{AsFd, AsRawFd};
use std::sync::atomic::{AtomicUsize, Ordering};

use daybook_world::DescriptorShares;
use thiserror::Error;

/// Clients get this many descriptors even if storage uses most others, so that an operator can still connect.
const ALWAYS_ADMITTED: usize = 16;

static IN_USE: AtomicUsize = AtomicUsize::new(0);

/// Whom a listener or a descriptor serves. This decides who is refused first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Callers {
    /// End users leave a quarter of the clients' share free, so that operators and services can connect.
    EndUsers,
    Clients,
    /// Other members use the reserved descriptors, and are never refused. The size of the cluster limits their
    /// connections.
    Members,
}

/// Counts one descriptor, until it is dropped.
#[derive(Debug)]
pub struct DescriptorPermit {
    is_counted: bool,
}

#[derive(Debug, Error)]
#[error(
    "the server has too many connections for its limit of {limit} open files; try again later, or raise that limit (ulimit -n)"
)]
pub struct NoDescriptor {
    limit: usize,
}

impl DescriptorPermit {
    pub fn acquire(callers: Callers) -> Result<Self, NoDescriptor> {
        let shares = DescriptorShares::of_process();
        let share = match callers {
            Callers::EndUsers => shares.clients - shares.clients / 4,
            Callers::Clients => shares.clients,
            Callers::Members => return Ok(Self { is_counted: false }),
        };

        let others = IN_USE.fetch_add(1, Ordering::Relaxed);
        let permit = Self { is_counted: true };
        if others >= share || (others >= ALWAYS_ADMITTED && is_nearly_exhausted(shares.limit)) {
            return Err(NoDescriptor { limit: shares.limit });
        }
        Ok(permit)
    }
}

impl Drop for DescriptorPermit {
    fn drop(&mut self) {
        IN_USE.fetch_sub(self.is_counted.into(), Ordering::Relaxed);
    }
}

/// With very many tables, storage needs more than its reserve. Clients must then leave the last eighth of the limit too.
/// A new descriptor gets the lowest free number (see open(2)), so all descriptors below that number are in use.
fn is_nearly_exhausted(limit: usize) -> bool {
    let probe = std::io::stderr().as_fd().try_clone_to_owned();
    !probe.is_ok_and(|probe| (probe.as_raw_fd() as usize) < limit - limit / 8)
}
