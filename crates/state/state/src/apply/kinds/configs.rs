//! Saves and restores the configs of brokers, of subscriptions to client metrics and of client quotas.
//!
//! Each such resource has its own key. They are restored together and before the topics, because broker configs
//! determine the defaults of topics.
//!
//! This is one *kind* of state in the list of `kinds.rs`. A checkpoint writes each kind to the *index store* (an
//! embedded key-value store), a start reads it back, and members compare its hash, the *digest*, to check that they
//! have the same state. `state.derived` is the part of the state that readers share.

use std::hash::Hash;
use std::sync::Arc;

use daybook_catalog::DynamicConfigs;
use daybook_command::state_machine::CheckpointContent;
use daybook_kv::{Space, Store};

use crate::apply::RestoreError;
use crate::apply::digest::KindHasher;
use crate::apply::kind::Kind;
use crate::apply::state::ShardState;
use crate::apply::stored::{Key, put_or_remove, scan};

pub(super) struct ConfigsKind;

impl Kind for ConfigsKind {
    fn name(&self) -> &'static str {
        "configs"
    }

    fn restore(&self, state: &mut ShardState, kv: &Arc<Store>) -> Result<(), RestoreError> {
        let mut configs = DynamicConfigs::default();
        scan(kv, Space::Configs, |resource, value| configs.restore(resource, value))?;
        Arc::make_mut(&mut state.derived.catalog_mut()).restore_configs(configs);
        Ok(())
    }

    fn checkpoint(&self, state: &mut ShardState, content: &mut CheckpointContent) {
        let catalog = state.derived.catalog();
        for resource in std::mem::take(&mut state.changed.configs) {
            content.ops.push(put_or_remove(Space::Configs, &resource, catalog.dynamic_configs().encode(&resource)));
        }
    }

    fn digest(&self, state: &ShardState, out: &mut KindHasher) {
        for (resource, configs) in state.derived.catalog().dynamic_configs().all() {
            (resource.encode(), configs).hash(out);
        }
    }
}
