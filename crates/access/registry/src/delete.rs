//! Deletes versions of a schema from a subject of the registry, in the two steps of Confluent's API.
//!
//! A *soft* deletion removes the version from the subject, but clients can still fetch the schema by its id, so
//! consumers can decode old records. A *permanent* deletion ends that too. It is therefore refused while retained
//! records may need the schema, unless it is forced.

use daybook_command::SubjectChange;
use daybook_types::SchemaVersion;

use crate::{Registry, RegistryError, WhichVersion, retained_records};

#[derive(Clone, Copy, Debug)]
pub struct Deletion {
    /// `None` means all versions.
    pub version: Option<WhichVersion>,
    pub is_permanent: bool,
    /// Whether to delete a schema that retained records may need.
    pub is_forced: bool,
}

impl Registry {
    /// Deletes one or all versions of a subject, and returns their numbers. A permanent deletion fails with
    /// `NotDeleted` unless they were soft deleted before.
    pub async fn delete(&self, subject: &str, deletion: Deletion) -> Result<Vec<SchemaVersion>, RegistryError> {
        let Deletion { version, is_permanent, is_forced } = deletion;
        // The closure returns the answer and the change to propose. The flag of `version` and `versions` says whether
        // soft deleted versions count. So `latest` in a soft deletion is the latest one that is not deleted.
        let changed = self.change(subject, move |subject| {
            let mut chosen = match version {
                Some(which) => vec![subject.version(which, is_permanent || which != WhichVersion::Latest)?],
                None => subject.versions(true)?,
            };
            subject.check_writable()?;

            let version = version.map(|_| chosen[0].version);
            match (is_permanent, chosen.iter().all(|each| each.is_deleted)) {
                (true, false) => return Err(RegistryError::NotDeleted { version }),
                (false, true) => return Err(RegistryError::AlreadyDeleted { version }),
                (false, false) => chosen.retain(|each| !each.is_deleted),
                (true, true) if is_forced => {}
                (true, true) => retained_records::check_unused(subject, &chosen)?,
            }

            let versions: Vec<_> = chosen.iter().map(|each| each.version).collect();
            Ok((versions.clone(), Some(SubjectChange::Delete { versions, is_permanent })))
        });
        Ok(changed.await?.0)
    }
}
