//! Commits the files of a sink `INTO FILES` together with its position, in a storage that has no transactions. The
//! *position* says how far the sink has read its input.
//!
//! After a crash, the sink repeats rows in batches with other bounds, so it cannot simply overwrite its files. Instead:
//!
//! 1. It stores the files under temporary names, which readers ignore.
//! 2. It creates the *manifest* with the next number, which lists these files and has the position. Only one writer can
//!    create that file, so this is the commit.
//! 3. It gives the files their final names. After a crash, the next writer completes that, so only the last manifest is
//!    needed.
//!
//! Earlier manifests are deleted, and an old writer can create one of them again. So a manifest counts only if it is
//! the last.
//!
//! If the last manifest or the newest data file is missing, the sink reports a *loss*, a sentence that says why
//! committed rows are missing. Older files are not checked, because they can expire.
//!
//! The *epoch* numbers the connections of the sink. A new connection *claims* the directory with a manifest that has
//! its epoch, and a writer that finds a higher one stops. A reported loss stays in the manifests until the runtime has
//! *taken* it.

use daybook_connector_api::sink::{Epoch, SinkPosition, TargetError, TargetSpec};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::storage::Storage;
use crate::{Result, unreadable};

pub(super) struct Commits {
    pub storage: Storage,
    path: String,
    /// The number of the last manifest.
    number: u64,
    next: Manifest,
}

#[derive(Default, Serialize, Deserialize)]
struct Manifest {
    sink: Option<String>,
    epoch: Epoch,
    position: Option<SinkPosition>,
    /// Whether no commit up to this one has had a file.
    #[serde(default)]
    is_empty: bool,
    /// The temporary name and the final path of each file.
    files: Vec<(String, String)>,
    /// The final path of the last file of this commit or an earlier one.
    #[serde(default)]
    newest_file: Option<String>,
    /// A loss that the runtime has not taken.
    #[serde(default)]
    loss: Option<String>,
}

impl Commits {
    /// Makes no request.
    pub(super) fn new(storage: Storage, path: &str) -> Self {
        Self { storage, path: path.to_owned(), number: 0, next: Manifest::default() }
    }

    /// Checks the rights, and that the storage refuses to create a file twice.
    pub(super) fn open(storage: Storage, path: &str) -> Result<Self> {
        let commits = Self::new(storage, path);
        let probe = commits.own(&format!("{}.check", Uuid::new_v4()));
        commits.storage.create(&probe, b"1".to_vec())?;
        let overwrites = commits.storage.create(&probe, b"2".to_vec())?;
        commits.storage.delete([probe])?;

        if overwrites {
            return Err(TargetError::Invalid(format!(
                "{path} has replaced a file that it should only create; use a store with conditional writes"
            )));
        }
        Ok(commits)
    }

    /// The name of the sink that has written here.
    pub(super) fn owner(&self) -> Result<Option<String>> {
        Ok(self.unclaimed_manifest()?.sink)
    }

    /// Fails if the directory lacks the claim that another member of the cluster has made at the same path. The sink
    /// would otherwise write a second copy of its rows here. It must be called before this member's own claim.
    pub(super) fn check_shared(&self, spec: &TargetSpec) -> Result<()> {
        let Some((member, epoch)) = spec.claimed_elsewhere else { return Ok(()) };
        if self.unclaimed_manifest()?.epoch >= epoch {
            return Ok(());
        }
        Err(TargetError::Invalid(format!(
            "member {} has written to {}, but this member does not find those files; share sinks.directory among all \
             members, or run ALTER SINK … RELOAD to write all rows again",
            member.0, self.path
        )))
    }

    pub(super) fn claim(&mut self, sink: &str, epoch: Epoch) -> Result<Option<SinkPosition>> {
        let (number, last) = self.last_manifest()?;
        if last.epoch > epoch {
            return Err(TargetError::Fenced(last.epoch));
        }
        self.publish(&last)?;

        self.number = number;
        self.next = Manifest { sink: Some(sink.to_owned()), epoch, files: Vec::new(), ..last };
        self.create_manifest()?;

        self.delete_before("pending", &self.storage.list(&self.own("pending"), "")?, self.number + 1)?;
        Ok(self.next.position.clone())
    }

    /// Whether readers have never been given a file.
    pub(super) fn is_empty(&self) -> bool {
        self.next.is_empty
    }

    /// Returns the URL under which the file must be stored before the commit.
    pub(super) fn add_file(&mut self, directory: Option<String>, extension: &str) -> String {
        // The epoch keeps names unique even if the manifests were deleted.
        let name = format!("{:012}-{:05}-{}", self.number + 1, self.next.files.len(), self.next.epoch.0);
        let directory = directory.map(|directory| directory + "/").unwrap_or_default();

        self.next.files.push((name.clone(), format!("{directory}{name}.{extension}")));
        self.own(&format!("pending/{name}"))
    }

    pub(super) fn commit(&mut self, position: &SinkPosition) -> Result<()> {
        self.find_loss()?;
        if let Some((_, path)) = self.next.files.last() {
            self.next.newest_file = Some(path.clone());
        }
        self.next.position = Some(position.clone());
        self.next.is_empty &= self.next.files.is_empty();
        self.create_manifest()?;

        self.publish(&self.next)?;
        self.next.files.clear();
        Ok(())
    }

    /// After a loss, it stores the position again, so that the next connection does not repeat the rows that remain.
    pub(super) fn check_idle(&mut self) -> Result<()> {
        if self.next.files.is_empty() && self.find_loss()? { self.create_manifest() } else { Ok(()) }
    }

    pub(super) fn take_loss(&mut self) -> Option<String> {
        self.next.loss.take()
    }

    /// Returns whether the newest file or the last manifest is missing. The caller must create a manifest next, so that
    /// a false loss is never reported: that fails if the storage is only unavailable, or if a newer writer has deleted
    /// the manifest.
    fn find_loss(&mut self) -> Result<bool> {
        let newest_file = self.next.newest_file.as_ref().map(|path| format!("{}/{path}", self.path));
        for url in newest_file.into_iter().chain([self.manifest_url(self.number)]) {
            if !self.storage.exists(&url)? {
                self.next.newest_file = None;
                self.next.loss = Some(format!("the file {url} was deleted"));
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn create_manifest(&mut self) -> Result<()> {
        self.number += 1;
        let text = serde_json::to_vec(&self.next).map_err(TargetError::invalid)?;
        let is_created = self.storage.create(&self.manifest_url(self.number), text)?;

        let names = self.storage.list(&self.own("commits"), "")?;
        if is_created && last_number(&names) == self.number {
            return self.delete_before("commits", &names, self.number);
        }

        match self.last_manifest()?.1.epoch {
            epoch if epoch > self.next.epoch => Err(TargetError::Fenced(epoch)),
            _ => Err(TargetError::Unavailable(format!("another commit to {} came first", self.path))),
        }
    }

    /// The last manifest, for a caller without a claim. A running writer can replace it between the two requests.
    fn unclaimed_manifest(&self) -> Result<Manifest> {
        Ok(self.last_manifest().or_else(|_| self.last_manifest())?.1)
    }

    fn last_manifest(&self) -> Result<(u64, Manifest)> {
        let number = last_number(&self.storage.list(&self.own("commits"), "")?);
        if number == 0 {
            return Ok((0, Manifest { is_empty: true, ..Manifest::default() }));
        }

        let url = self.manifest_url(number);
        Ok((number, serde_json::from_slice(&self.storage.get(&url)?).map_err(|error| unreadable(&url, error))?))
    }

    fn publish(&self, manifest: &Manifest) -> Result<()> {
        manifest.files.iter().try_for_each(|(name, path)| {
            self.storage.rename(&self.own(&format!("pending/{name}")), &format!("{}/{path}", self.path))
        })
    }

    /// Each name begins with the number of its commit.
    fn delete_before(&self, directory: &str, names: &[String], number: u64) -> Result<()> {
        let first_kept = format!("{number:012}");
        let earlier = names.iter().filter(|name| **name < first_kept);
        self.storage.delete(earlier.map(|name| self.own(&format!("{directory}/{name}"))))
    }

    fn manifest_url(&self, number: u64) -> String {
        self.own(&format!("commits/{number:012}"))
    }

    /// Readers ignore directories whose names begin with an underscore.
    fn own(&self, name: &str) -> String {
        format!("{}/_daybook/{name}", self.path)
    }
}

fn last_number(names: &[String]) -> u64 {
    names.iter().filter(|name| name.len() == 12).filter_map(|name| name.parse().ok()).max().unwrap_or(0)
}
