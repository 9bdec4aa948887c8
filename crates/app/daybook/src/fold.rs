//! Derived state: a fold over the events of a category, with one stored state for each key.
//!
//! Suppose that a program needs the balance of an account. Reading the stream for each request gets slower with each
//! event, and a map that a subscription fills is lost at a restart and lags behind the program's own appends. A fold
//! stores the balances together with the position of the last event that they include, and its reads wait until it has
//! reached the end of the log.
//!
//! Invariants:
//! - The states and their position are committed together, so each event counts once, also after a crash.
//! - Stored states are used only if the version, the events and the erasures are those from which they were computed.
//! - An event that is no longer in the log is never omitted without an error or a count in the status.
//!
//! Files:
//! - `handle.rs`, `error.rs`: what the program reads.
//! - `registry.rs`: which folds run, and their tasks.
//! - `runner.rs`: the steps of one fold, and when it is built again.
//! - `input.rs`: reading the category. `checkpoint.rs`: the stored states.
//! - `erasure.rs`: erasing in the states of folds that do not run.
//!
//! A *category* is the group of event streams whose names have the same part before the first hyphen, such as `order`
//! for `order-17`. The *position* of an event is its number in the order of all events. An *erasure* permanently
//! removes chosen records, usually those of one person. A *scavenge* removes deleted events from the disk.

mod checkpoint;
mod erasure;
mod error;
mod handle;
mod input;
mod registry;
mod runner;

use daybook_event_store::{Recorded, StreamName};
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use error::FoldError;
pub use handle::{FoldHandle, FoldStart, FoldStatus};
pub(crate) use registry::{FOLDS_DIR, Folds};

/// The most folds that can run at the same time.
pub const FOLDS_MAX: usize = 64;
/// The longest key, in bytes. Every stream name fits.
pub const FOLD_KEY_BYTES_MAX: usize = daybook_record::event::STREAM_NAME_BYTES_MAX;
/// The largest state of one key, in bytes after encoding.
pub const FOLD_STATE_BYTES_MAX: usize = 1024 * 1024;
const NAME_BYTES_MAX: usize = 64;

/// Any error of a fold's own code. The operator `?` converts other errors and strings to it.
pub type FoldFailure = Box<dyn std::error::Error + Send + Sync>;

type ApplyFunction<S> = Box<dyn Fn(&mut S, &Recorded) -> Result<(), FoldFailure> + Send + Sync>;
type KeyFunction = Box<dyn Fn(&Recorded) -> Result<Option<String>, FoldFailure> + Send + Sync>;

/// The type of a fold's state. Every type with these traits is one.
///
/// States are stored with [postcard](https://docs.rs/postcard), which stores no field names. So increase the version
/// of the fold whenever the type changes. Types that need a self-describing format, such as `serde_json::Value` and
/// untagged enums, stop the fold with [`FoldError::State`]. A field with `#[serde(skip)]` can be reset at any event.
pub trait FoldState: Default + Serialize + DeserializeOwned + Send + 'static {}

impl<S: Default + Serialize + DeserializeOwned + Send + 'static> FoldState for S {}

/// The definition of a fold. Start it with [`Daybook::register_fold`](crate::Daybook::register_fold).
///
/// ```
/// use daybook::{Append, Daybook, Expected, Fold, NewEvent, StreamAppend, StreamName};
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Default, Serialize, Deserialize)]
/// struct Account {
///     balance: i64,
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let directory = tempfile::tempdir()?;
/// let daybook = Daybook::open(directory.path()).await?;
/// let fold = Fold::new("balances", 1, "account", |account: &mut Account, event| {
///     match event.event_type.as_str() {
///         "deposited" => account.balance += serde_json::from_slice::<i64>(&event.data)?,
///         "withdrawn" => account.balance -= serde_json::from_slice::<i64>(&event.data)?,
///         _ => {}
///     }
///     Ok(())
/// });
/// let balances = daybook.register_fold(fold).await?;
///
/// let events = vec![NewEvent { event_type: "deposited".into(), data: "30".into(), ..NewEvent::default() }];
/// let append = StreamAppend { stream: StreamName::new("account-7")?, expected: Expected::NoStream, events };
/// daybook.append(Append { streams: vec![append], ..Append::default() }).await?;
///
/// // A read includes every append that has returned.
/// let account = balances.get("account-7").await?.unwrap_or_default();
/// assert_eq!(account.balance, 30);
/// daybook.close().await;
/// # Ok(())
/// # }
/// ```
#[must_use = "a fold does nothing until it is registered"]
pub struct Fold<S> {
    name: String,
    version: u32,
    category: String,
    apply: ApplyFunction<S>,
    /// `None` if the key is the name of the stream.
    key: Option<KeyFunction>,
    allows_missing_events: bool,
}

impl<S: FoldState> Fold<S> {
    /// Defines a fold with one state for each stream of `category`. Deleting a stream removes its state.
    ///
    /// - `name` identifies the stored states. It has 1 to 64 lower-case letters, digits, `_` and `-`.
    /// - `version` identifies the code. If it differs from the stored one, the states are built again. Change it
    ///   whenever `apply`, the key or the type of the state changes.
    /// - `apply` gets the events in the order of their positions, each with the state of its key, which begins as
    ///   `S::default()`. It runs on a blocking thread. It can get an event again after a restart, so it must depend
    ///   only on its arguments and have no other effect. An error or a panic stops the fold.
    pub fn new(
        name: &str,
        version: u32,
        category: &str,
        apply: impl Fn(&mut S, &Recorded) -> Result<(), FoldFailure> + Send + Sync + 'static,
    ) -> Self {
        Self {
            name: name.to_owned(),
            version,
            category: category.to_owned(),
            apply: Box::new(apply),
            key: None,
            allows_missing_events: false,
        }
    }

    /// Computes the key from each event, in place of the name of its stream. An event with the key `None` is skipped.
    ///
    /// A state can then include the events of many streams, so deleting a stream does not change it.
    pub fn key_by(
        self,
        key: impl Fn(&Recorded) -> Result<Option<String>, FoldFailure> + Send + Sync + 'static,
    ) -> Self {
        Self { key: Some(Box::new(key)), ..self }
    }

    /// Continues without the events that retention or a scavenge has removed before the fold could read them.
    /// [`FoldStatus::missing_events`] counts them. Otherwise, the first one causes [`FoldError::MissingEvent`].
    pub fn allow_missing_events(self) -> Self {
        Self { allows_missing_events: true, ..self }
    }
}

/// The name is that of a directory, on file systems that may ignore case.
fn check_name(name: &str) -> Result<(), FoldError> {
    let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-');
    let is_valid = (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed);
    if is_valid { Ok(()) } else { Err(FoldError::Name { name: name.to_owned() }) }
}

/// In a topic that several categories share, the category of a removed event would be unknown.
fn check_category(category: &str) -> Result<(), FoldError> {
    let has_own_topic = StreamName::new(category).is_ok_and(|name| name.category_topic().as_str() == category);
    let is_valid = has_own_topic && !daybook_record::event::is_shared_topic(category);
    if is_valid { Ok(()) } else { Err(FoldError::Category { category: category.to_owned() }) }
}

/// Runs `work` on a blocking thread.
async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, FoldError> + Send + 'static,
) -> Result<T, FoldError> {
    let ended = tokio::task::spawn_blocking(work).await;
    ended.map_err(|error| FoldError::Interrupted { cause: error.to_string() })?
}
