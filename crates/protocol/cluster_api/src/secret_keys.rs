//! Copies the keys with which stored secrets, such as the passwords of connections, are encrypted. Every member needs
//! them to run a source or a sink. This file also reports the secrets that this member cannot decrypt.
//!
//! The keys must not be in the log, so replication does not deliver them. Instead, a member asks the others whenever it
//! has no key, or a definition needs one that it lacks. That one rule covers a join, a replaced disk, a deleted file, and
//! a key that an operator gives to only one member.
//!
//! `Local` (`local.rs`) is this member, and `main.shard` reads shard 0, which has the SQL definitions. Its
//! `secret_keys` come from the operator's `configured_file` or from `secrets.key` in the data directory. For the
//! transfer, they are encrypted with the *cluster's secret*, with which members prove themselves to each other. There
//! are two such secrets while it is being changed, so the answer has one copy for each.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use daybook_connector_statements::options::{MISSING_KEY_REMEDY, SecretKey, SecretKeys, needed_keys};
use daybook_handle::{DefinitionKind, Definitions};
use futures::future::join_all;
use tokio::time::sleep;

use crate::local::Local;
use crate::peer::wire::{Empty, ExportedKeys};
use crate::requests::ToMember;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The stored secrets that a node cannot decrypt.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct UnreadableSecrets {
    pub(crate) key_ids: BTreeSet<String>,
    /// The options with such a secret, each with the kind and the name of its definition.
    options: Vec<String>,
}

impl UnreadableSecrets {
    pub fn find(definitions: &Definitions, keys: &[SecretKey]) -> Self {
        let known = Vec::from_iter(keys.iter().map(SecretKey::id));
        let kinds = [DefinitionKind::Connection, DefinitionKind::Source, DefinitionKind::Sink];

        let mut found = Self::default();
        for definition in kinds.into_iter().flat_map(|kind| definitions.of_kind(kind)) {
            for (option, key_id) in needed_keys(&definition.text) {
                if !known.contains(&key_id) {
                    found.key_ids.insert(key_id);
                    found.options.push(format!("{} {} (option {option})", definition.kind, definition.shown_name()));
                }
            }
        }
        found
    }

    /// Names the secrets and both ways to continue. `None` if there are no such secrets.
    pub fn warning(&self) -> Option<String> {
        let keys = Vec::from_iter(self.key_ids.iter().cloned()).join(", ");
        let options = self.options.join(", ");
        let warning = format!("this server lacks the key {keys} for the secrets of {options}; {MISSING_KEY_REMEDY}");
        (!self.options.is_empty()).then_some(warning)
    }
}

impl Local {
    /// Gets the keys that this member needs, and reports those that no member has. Never returns.
    pub async fn maintain_secret_keys(&self) {
        let mut reported = UnreadableSecrets::default();
        loop {
            sleep(CHECK_INTERVAL).await;
            self.obtain_secret_keys().await;

            let unreadable = self.unreadable_secrets();
            metrics::gauge!("daybook_secrets_unreadable").set(unreadable.options.len() as f64);
            if let Some(warning) = unreadable.warning().filter(|_| unreadable != reported) {
                tracing::warn!("{warning}");
            }
            reported = unreadable;
        }
    }

    /// Asks the other members once, if this member lacks a key.
    pub async fn obtain_secret_keys(&self) {
        let needs_all = self.secret_keys.configured_file.is_none() && self.secret_keys.all().is_empty();
        let missing = self.unreadable_secrets().key_ids;

        let mut received = if needs_all || !missing.is_empty() { self.keys_of_others().await } else { Vec::new() };
        // An operator who provides a file wants as few keys as possible in the data directory.
        received.retain(|key| needs_all || missing.contains(&key.id()));

        if let Err(error) = self.store_secret_keys(&received)
            && daybook_handle::is_new_error(&error)
        {
            tracing::warn!(%error, "cannot write secrets.key in the data directory");
        }
    }

    pub(crate) fn unreadable_secrets(&self) -> UnreadableSecrets {
        UnreadableSecrets::find(&self.main.shard.definitions(), &self.secret_keys.all())
    }

    pub(crate) fn export_secret_keys(&self) -> Option<ExportedKeys> {
        let secrets = self.main.network.credentials().secrets();
        let encrypted = secrets.map(|secret| self.secret_keys.export(&secret.0)).collect::<Option<_>>()?;
        Some(ExportedKeys { encrypted })
    }

    /// Only the leader creates a key, so that members that start together have the same one.
    fn store_secret_keys(&self, received: &[SecretKey]) -> io::Result<()> {
        self.secret_keys.add(received)?;

        let leads = self.main.shard.leader() == Some(self.main.member.id) || self.main.shard.members().len() == 1;
        let has_caught_up = self.main.shard.status().borrow().caught_up;
        if leads && has_caught_up && !self.main.shard.follows_bucket() {
            self.secret_keys.create_first()?;
        }
        Ok(())
    }

    async fn keys_of_others(&self) -> Vec<SecretKey> {
        let credentials = self.main.network.credentials();
        let ask = |address: String| async move {
            let call = ToMember::secret_keys(Empty {});
            let answer = credentials.ask(&address, self.main.shard.id(), call, ANSWER_TIMEOUT).await.ok()?;
            let mut copies = answer.encrypted.iter();
            copies.find_map(|copy| credentials.secrets().find_map(|secret| SecretKeys::import(copy, &secret.0)))
        };
        let answers = join_all(self.main.peer_addresses().into_iter().map(ask)).await;
        answers.into_iter().flatten().flatten().collect()
    }
}

/// For the status of the cluster. It names no definition, because the caller may lack the right to see it.
pub(crate) fn missing_key_hint(node: u32, key_ids: &[String]) -> Option<String> {
    let keys = key_ids.join(", ");
    let hint = format!("node {node} lacks the key {keys} for the secrets that its log lists; {MISSING_KEY_REMEDY}");
    (!key_ids.is_empty()).then_some(hint)
}
