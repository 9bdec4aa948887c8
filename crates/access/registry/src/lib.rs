//! The operations of the schema registry, on any member and in any process. A *subject* is a named list of versions of
//! a schema. Callers check rights. `docs/design/schemas.md` explains the design.
//!
//! Each change reads its subject, decides, and proposes a command that apply refuses if the subject has changed meanwhile. It then
//! starts again.
//!
//! Files:
//! - `register.rs`: registration and the check of compatibility.
//! - `delete.rs`, `retained_records.rs`: deletion, and the search for records that still need a schema.
//! - `client.rs`, `document.rs`: the client of the REST API, and its form of a schema.

mod client;
mod delete;
mod document;
mod error;
mod register;
mod retained_records;

use std::sync::Arc;

use daybook_command::{ChangeSubject, ProposeError, SubjectChange, SubjectRefusal, SubjectSettings, VersionAdded};
use daybook_handle::ShardClient;
use daybook_state::subject::{SubjectState, SubjectVersion};
use daybook_types::SchemaVersion;
use tokio::sync::Semaphore;

pub use client::{RegistryClient, VersionName};
pub use delete::Deletion;
pub use document::SchemaDocument;
pub use error::RegistryError;
pub use register::{Registered, Registration};

/// How often a change is tried. An attempt fails only because another change of the subject has succeeded meanwhile.
const ATTEMPTS_MAX: usize = 100;

/// Limits the processors and the memory that parsing and comparing can take.
static THREADS: Semaphore = Semaphore::const_new(2);

/// A handle to the schema registry that a shard stores. Clones are cheap.
#[derive(Clone, Debug)]
pub struct Registry {
    shard: ShardClient,
}

/// How a request names a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WhichVersion {
    Latest,
    Number(SchemaVersion),
}

/// A subject at one time, for one decision.
pub struct SubjectReader {
    shard: ShardClient,
    name: String,
    pub state: SubjectState,
}

impl Registry {
    pub fn new(shard: ShardClient) -> Self {
        Self { shard }
    }

    /// Reads a subject. It first waits for every change that any member has confirmed, except on a standby that has
    /// lost the primary region.
    pub async fn subject(&self, name: &str) -> Result<SubjectReader, RegistryError> {
        self.shard.catch_up_unless_cut_off().await?;
        Ok(self.local_subject(name))
    }

    fn local_subject(&self, name: &str) -> SubjectReader {
        SubjectReader { shard: self.shard.clone(), name: name.to_owned(), state: self.shard.subject(name.to_owned()) }
    }

    /// Replaces the subject's own settings. Returns its state before that.
    pub async fn configure(
        &self,
        subject: &str,
        decide: impl Fn(&SubjectReader) -> Result<SubjectSettings, RegistryError> + Send + Sync + 'static,
    ) -> Result<SubjectState, RegistryError> {
        let changed = self.change(subject, move |subject| {
            Ok((subject.state.clone(), Some(SubjectChange::Configure(decide(subject)?))))
        });
        Ok(changed.await?.0)
    }

    async fn change<T: Send + 'static>(
        &self,
        name: &str,
        decide: impl Fn(&SubjectReader) -> Result<(T, Option<SubjectChange>), RegistryError> + Send + Sync + 'static,
    ) -> Result<(T, Option<VersionAdded>), RegistryError> {
        let decide = Arc::new(decide);
        for _ in 0..ATTEMPTS_MAX {
            self.shard.catch_up().await?;
            let subject = self.local_subject(name);
            let decide = Arc::clone(&decide);
            let read_at = subject.state.read_at;
            let (result, change) = on_schema_thread(move || decide(&subject)).await?;
            let Some(change) = change else { return Ok((result, None)) };

            match self.shard.propose(ChangeSubject { subject: name.to_owned(), read_at, change }).await?.answer {
                Err(SubjectRefusal::Outdated) => {}
                answer => return Ok((result, answer?)),
            }
        }
        Err(SubjectRefusal::Outdated.into())
    }
}

impl SubjectReader {
    /// The versions of the subject in ascending order. Fails with `UnknownSubject` if there is none.
    pub fn versions(&self, includes_deleted: bool) -> Result<Vec<SubjectVersion>, RegistryError> {
        let versions: Vec<_> = self.state.visible(includes_deleted).collect();
        if versions.is_empty() {
            Err(RegistryError::UnknownSubject { subject: self.name.clone() })
        } else {
            Ok(versions)
        }
    }

    pub fn version(&self, which: WhichVersion, includes_deleted: bool) -> Result<SubjectVersion, RegistryError> {
        let versions = self.versions(includes_deleted)?;
        let WhichVersion::Number(version) = which else { return Ok(versions[versions.len() - 1]) };
        versions.into_iter().find(|each| each.version == version).ok_or(RegistryError::UnknownVersion { version })
    }

    pub fn check_writable(&self) -> Result<(), RegistryError> {
        use daybook_command::SubjectMode::{ReadOnly, ReadOnlyOverride};
        if matches!(self.state.settings.mode(), ReadOnly | ReadOnlyOverride) {
            Err(RegistryError::ReadOnly)
        } else {
            Ok(())
        }
    }
}

/// Runs work that parses or compares schemas.
pub async fn on_schema_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, RegistryError> + Send + 'static,
) -> Result<T, RegistryError> {
    let permit = THREADS.acquire().await;
    // The threads of views may block, and have no runtime.
    let Ok(runtime) = tokio::runtime::Handle::try_current() else { return work() };

    let task = runtime.spawn_blocking(move || {
        let _permit = permit;
        work()
    });
    task.await.map_err(|_| ProposeError::Closed)?
}
