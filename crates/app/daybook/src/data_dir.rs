//! Opens or creates the data directory of a node, before any of its shards is read.
//!
//! It takes a lock, because two processes would destroy each other's files. It also checks the file that identifies the
//! directory: it belongs permanently to one node, and its format version must be the current one. A directory with other
//! files is not initialized.
//!
//! A *shard* is one replicated log with its state, and has its own subdirectory. Shard 0 orders all writes, and *data
//! shards* store the records of some partitions. A node *founds* a log if it starts a new cluster instead of joining
//! one.

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use daybook_migration::{FORMAT_VERSION, MigrationError, Progress, SqlMigration, has_migration};
pub use daybook_migration::{LOCK_FILE, NODE_FILE};
use daybook_shard::PendingBytes;
use daybook_types::ShardId;
use daybook_world::{durable_copies, read_durable, write_durably};
use thiserror::Error;
use uuid::Uuid;

/// The shard that every data directory holds. All others are data shards.
pub const SHARD: ShardId = ShardId(0);

/// Permissions of a new data directory: other users have no access.
const DIRECTORY_MODE: u32 = 0o750;
/// What the server remembers about its cluster. The engine does not read it.
pub const MEMBER_FILE: &str = "member.toml";
/// The keys of stored secrets. Neither a backup nor the bucket has this file.
pub const SECRET_KEYS_FILE: &str = "secrets.key";
/// How long a process may take to end.
const PROCESS_EXIT_TIMEOUT: Duration = Duration::from_secs(4);

/// A data directory, locked until this value is dropped.
#[derive(Debug)]
pub struct DataDir {
    pub path: PathBuf,
    pub node_id: u32,
    /// Kafka's cluster id: 22 characters of URL-safe base 64.
    pub cluster_id: String,
    /// 0 if this directory founded its log; a random number if it joined a cluster.
    pub incarnation: u32,
    /// The bytes that the open shards have accepted and must still write. The check for a full disk counts them as
    /// used.
    pub pending: PendingBytes,
    lock: DataDirLock,
}

/// A locked directory, which may not have an identity yet.
#[derive(Debug)]
pub struct DataDirLock {
    path: PathBuf,
    file: File,
}

/// The content of the node file. The fields are those of [`DataDir`].
#[derive(Clone, Debug)]
pub struct Identity {
    pub node_id: u32,
    pub incarnation: u32,
    pub cluster_id: String,
}

#[derive(Debug, Error)]
pub enum DataDirError {
    #[error("can't {verb} {}: {source}", path.display())]
    Io { verb: &'static str, path: PathBuf, source: io::Error },
    #[error(
        "{} is in use by another daybook process{}; stop that process, or use a different --data",
        path.display(),
        holder.as_ref().map(|pid| format!(" (pid {pid})")).unwrap_or_default()
    )]
    InUse { path: PathBuf, holder: Option<String> },
    #[error(
        "{} has format version {found}, this program supports up to {FORMAT_VERSION}; run the version of daybook that \
         wrote it, or a newer one",
        path.display()
    )]
    NewerFormat { path: PathBuf, found: i64 },
    #[error(
        "{} has format version {found}, which only a development build has written, and no release opens; run that build, \
         or use an empty directory",
        path.display()
    )]
    OlderFormat { path: PathBuf, found: i64 },
    #[error("{} has the older format version {found}; start `daybook serve` on it once, which migrates it", path.display())]
    NotMigrated { path: PathBuf, found: i64 },
    #[error("can't migrate {}: {cause}", path.display())]
    Migration { path: PathBuf, cause: MigrationError },
    #[error("{} belongs to node {found}, but the configuration has node.id = {configured}", path.display())]
    OtherNode { path: PathBuf, found: i64, configured: u32 },
    #[error("{} is not a node file: {cause}; restore it from a backup", path.display())]
    Malformed { path: PathBuf, cause: String },
    #[error("{} is not a data directory: it contains files but no {NODE_FILE}; use an empty directory", path.display())]
    Foreign { path: PathBuf },
    #[error(
        "the write-ahead log {} does not exist; mount its device. If the device is lost, join again with an empty data \
         directory, or on a single node restore a backup",
        wal.display()
    )]
    WalMissing { wal: PathBuf },
    #[error(
        "the write-ahead log {log} belongs to the data directory {data}; if you have moved that directory, delete {log}.owner, \
         and to copy it, use `cp -aL`",
        log = wal.display(),
        data = owner.display()
    )]
    WalOfOther { wal: PathBuf, owner: PathBuf },
}

impl DataDir {
    /// [`Self::migrate`] without SQL, followed by [`DataDirLock::acquire`] and [`DataDirLock::open`].
    pub fn open(path: &Path, node_id: u32) -> Result<Self, DataDirError> {
        Self::migrate(path, None, &mut Progress::default())?;
        DataDirLock::acquire(path)?.open(node_id)
    }

    /// Converts the directory if it has an older format. That needs `sql` if it has definitions. Blocks.
    pub fn migrate(path: &Path, sql: Option<&dyn SqlMigration>, progress: &mut Progress) -> Result<(), DataDirError> {
        daybook_migration::migrate(path, sql, progress).map_err(migration_error(path))
    }

    /// Durably moves the stopped node to another cluster. Only a recovery may do this.
    pub fn set_cluster_id(&mut self, cluster_id: String) -> Result<(), DataDirError> {
        let identity = Identity { node_id: self.node_id, incarnation: self.incarnation, cluster_id };
        self.lock.initialize(&identity)?;
        self.cluster_id = identity.cluster_id;
        Ok(())
    }

    /// Locks an existing data directory for offline inspection.
    pub fn open_existing(path: &Path) -> Result<Self, DataDirError> {
        let identity = read_node_file(path)?;
        DataDirLock::acquire(path)?.into_data_dir(identity)
    }
}

impl DataDirLock {
    /// Locks the directory for this process, creating it if necessary. Blocks for a few seconds if it is in use.
    pub fn acquire(path: &Path) -> Result<Self, DataDirError> {
        create_private(path).map_err(io_error("create directory", path))?;
        let node_file = path.join(NODE_FILE);
        let is_new = !has_node_file(path).map_err(io_error("inspect", &node_file))?;
        if is_new && Self::has_unknown_files(path).map_err(io_error("list", path))? {
            return Err(DataDirError::Foreign { path: path.to_owned() });
        }

        // Locking writes to the directory, and one with another format must stay unchanged.
        if !is_new {
            read_node_file(path)?;
        }
        let lock = Self { path: path.to_owned(), file: Self::lock(path)? };
        daybook_migration::finish_interrupted(path).map_err(migration_error(path))?;
        Ok(lock)
    }

    /// Whether the directory has no identity yet.
    pub fn is_new(&self) -> bool {
        matches!(has_node_file(&self.path), Ok(false))
    }

    /// Writes the identity durably, with the current format version.
    pub fn initialize(&self, identity: &Identity) -> Result<(), DataDirError> {
        let Identity { node_id, incarnation, cluster_id } = identity;
        let text = format!(
            "format_version = {FORMAT_VERSION}\nnode_id = {node_id}\n\
             incarnation = {incarnation}\ncluster_id = {cluster_id:?}\n"
        );
        let node_file = self.path.join(NODE_FILE);
        write_durably(&self.path, &node_file, &text, 0o666).map_err(io_error("write", &node_file))?;
        sync_name(&self.path).map_err(io_error("sync", &self.path))
    }

    /// Opens the directory for writing. A new one founds its own log as `node_id`, which must never change afterwards. A
    /// directory that has joined a cluster keeps the id that it was given.
    pub fn open(self, node_id: u32) -> Result<DataDir, DataDirError> {
        if self.is_new() {
            self.initialize(&Identity { node_id, incarnation: 0, cluster_id: new_cluster_id() })?;
        }

        let identity = read_node_file(&self.path)?;
        if identity.incarnation == 0 && identity.node_id != node_id {
            return Err(DataDirError::OtherNode {
                path: self.path.clone(),
                found: identity.node_id.into(),
                configured: node_id,
            });
        }

        self.into_data_dir(identity)
    }

    fn into_data_dir(self, Identity { node_id, incarnation, cluster_id }: Identity) -> Result<DataDir, DataDirError> {
        let path = self.path.clone();
        let pending = PendingBytes::default();
        let data = DataDir { path, node_id, cluster_id, incarnation, pending, lock: self };

        for shard in std::iter::once(SHARD).chain(data.shards().map_err(io_error("list", &data.path))?) {
            // A crash can have interrupted the installation of a snapshot, or a move of the WAL to another device. Both
            // are completed before anything is read.
            data.complete_installation(shard)?;
            data.check_wal(shard)?;
        }
        Ok(data)
    }

    fn lock(path: &Path) -> Result<File, DataDirError> {
        let lock_file = path.join(LOCK_FILE);
        let io = |source| DataDirError::Io { verb: "open", path: lock_file.clone(), source };
        let mut lock =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&lock_file).map_err(io)?;
        // A process that was just killed holds the lock until its memory is released.
        let until = Instant::now() + PROCESS_EXIT_TIMEOUT;
        let mut taken = lock.try_lock();
        while matches!(taken, Err(TryLockError::WouldBlock)) && Instant::now() < until {
            thread::sleep(PROCESS_EXIT_TIMEOUT / 40);
            taken = lock.try_lock();
        }
        match taken {
            Ok(()) => {
                // The pid is only for error messages; the kernel holds the actual lock.
                let _ = lock.set_len(0).and_then(|()| write!(lock, "{}", std::process::id()));
                Ok(lock)
            }
            Err(TryLockError::WouldBlock) => {
                let holder = fs::read_to_string(&lock_file).ok().filter(|pid| !pid.is_empty());
                Err(DataDirError::InUse { path: path.to_owned(), holder })
            }
            Err(TryLockError::Error(source)) => Err(DataDirError::Io { verb: "lock", path: lock_file, source }),
        }
    }

    fn has_unknown_files(path: &Path) -> io::Result<bool> {
        for entry in fs::read_dir(path)? {
            let name = entry?.file_name();
            // A fresh file system has `lost+found`; the other files remain from an interrupted first start.
            let is_known = name.to_str().is_some_and(|name| {
                matches!(name, LOCK_FILE | "lost+found")
                    || [NODE_FILE, MEMBER_FILE, SECRET_KEYS_FILE].iter().any(|known| name.starts_with(known))
            });
            if !is_known {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl Drop for DataDirLock {
    /// Clears the pid: it will be reused, and an operator might kill the wrong process.
    fn drop(&mut self) {
        let _ = self.file.set_len(0);
    }
}

fn has_node_file(path: &Path) -> io::Result<bool> {
    let [first, second] = durable_copies(&path.join(NODE_FILE));
    Ok(first.try_exists()? || second.try_exists()?)
}

/// Returns the identity of the directory `path`, if its format is supported.
fn read_node_file(path: &Path) -> Result<Identity, DataDirError> {
    let node_file = path.join(NODE_FILE);
    let text = read_durable(&node_file).map_err(io_error("read", &node_file))?;
    let malformed = |cause: String| DataDirError::Malformed { path: node_file.clone(), cause };
    let table: toml::Table = text.parse().map_err(|error: toml::de::Error| malformed(error.message().to_owned()))?;
    let number = |key: &str| {
        let number = table.get(key).and_then(|value| u32::try_from(value.as_integer()?).ok());
        number.ok_or_else(|| malformed(format!("{key} is missing or not a number")))
    };

    let format_version = number("format_version")?;
    if format_version > FORMAT_VERSION {
        return Err(DataDirError::NewerFormat { path: path.to_owned(), found: format_version.into() });
    }
    if has_migration(format_version) {
        return Err(DataDirError::NotMigrated { path: path.to_owned(), found: format_version.into() });
    }
    if format_version < FORMAT_VERSION {
        return Err(DataDirError::OlderFormat { path: path.to_owned(), found: format_version.into() });
    }

    let node_id = number("node_id")?;
    let incarnation = number("incarnation")?;
    let cluster_id = table.get("cluster_id").and_then(toml::Value::as_str);
    let cluster_id = cluster_id.ok_or_else(|| malformed("cluster_id is missing or not a string".to_owned()))?;
    Ok(Identity { node_id, incarnation, cluster_id: cluster_id.to_owned() })
}

/// Returns a function that adds the action and the path to an I/O error.
pub(crate) fn io_error(verb: &'static str, path: &Path) -> impl FnOnce(io::Error) -> DataDirError {
    move |source| DataDirError::Io { verb, path: path.to_owned(), source }
}

fn migration_error(path: &Path) -> impl FnOnce(MigrationError) -> DataDirError {
    move |cause| DataDirError::Migration { path: path.to_owned(), cause }
}

/// Creates the directory unless it exists. Missing parents get the default permissions.
pub fn create_private(path: &Path) -> io::Result<()> {
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent)?;
    }
    DirBuilder::new().recursive(true).mode(DIRECTORY_MODE).create(path)
}

/// Syncs the parent, so that the directory survives a power failure. We may lack permission to open the parent.
fn sync_name(dir: &Path) -> io::Result<()> {
    let above = fs::canonicalize(dir)?.parent().map(Path::to_owned);
    match above.map(File::open) {
        Some(Ok(above)) => above.sync_all(),
        Some(Err(error)) if error.kind() != io::ErrorKind::PermissionDenied => Err(error),
        _ => Ok(()),
    }
}

/// 128 random bits as Kafka writes them.
pub fn new_cluster_id() -> String {
    const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let bits = Uuid::new_v4().as_u128();
    (0..22).map(|index| DIGITS[(bits >> (122_u32.saturating_sub(index * 6)) & 63) as usize] as char).collect()
}
