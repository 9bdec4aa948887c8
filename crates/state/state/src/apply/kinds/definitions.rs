//! Saves and restores the SQL definitions, such as tables, views and sinks.
//!
//! Each is stored under its name. The schema `public` always exists, so it is stored only after its owner, grants or
//! properties were changed.
//!
//! This is one *kind* of state in the list of `kinds.rs`. A checkpoint writes each kind to the *index store* (an
//! embedded key-value store), a start reads it back, and members compare its hash, the *digest*, to check that they
//! have the same state. `state.derived` is the part of the state that readers share.

use std::hash::Hash;
use std::sync::Arc;

use bytes::Bytes;
use daybook_command::state_machine::CheckpointContent;
use daybook_kv::{Space, Store};

use crate::apply::RestoreError;
use crate::apply::digest::KindHasher;
use crate::apply::kind::Kind;
use crate::apply::state::ShardState;
use crate::apply::stored::{Key, get_meta, put_or_remove, scan};
use crate::definition::{Definition, Definitions, PUBLIC_SCHEMA};

const PUBLIC_SCHEMA_KEY: &str = "public schema";

pub(super) struct DefinitionsKind;

impl Kind for DefinitionsKind {
    fn name(&self) -> &'static str {
        "definitions"
    }

    fn restore(&self, state: &mut ShardState, kv: &Arc<Store>) -> Result<(), RestoreError> {
        let mut all = Vec::new();
        scan(kv, Space::Definitions, |name: String, value| Definition::decode(name, value).map(|each| all.push(each)))?;
        let public = get_meta(kv, PUBLIC_SCHEMA_KEY, |value| Definition::decode(PUBLIC_SCHEMA.to_owned(), value))?;

        let definitions = Definitions::from_stored(all, public);
        state.update_table_topics(&definitions);
        state.derived.definitions.send_replace(Arc::new(definitions));
        Ok(())
    }

    fn checkpoint(&self, state: &mut ShardState, content: &mut CheckpointContent) {
        let definitions = state.definitions();
        for name in std::mem::take(&mut state.changed.definitions) {
            let value = definitions.get(&name).map(|definition| definition.encode());
            content.ops.push(put_or_remove(Space::Definitions, &name, value));
        }

        if std::mem::take(&mut state.changed.has_public_schema) {
            let value = stored_public_schema(&definitions);
            content.ops.push(put_or_remove(Space::Meta, &PUBLIC_SCHEMA_KEY.to_owned(), value));
        }
    }

    fn digest(&self, state: &ShardState, out: &mut KindHasher) {
        let definitions = state.definitions();
        definitions.all().for_each(|definition| (definition.name.encode(), definition.encode()).hash(out));
        if let Some(value) = stored_public_schema(&definitions) {
            value.hash(out);
        }
    }
}

/// Encodes the schema `public`, unless it is in its initial state.
fn stored_public_schema(definitions: &Definitions) -> Option<Bytes> {
    let public = definitions.public_schema();
    (public != Definitions::default().public_schema()).then(|| public.encode())
}
