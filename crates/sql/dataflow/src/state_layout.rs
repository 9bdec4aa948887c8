//! The record with which a dataflow recognizes its stored state after a restart (`docs/formats/view-state.md`).
//!
//! The query is compiled again at each start, possibly by another release. The *fingerprint* is a hash of what the
//! state of each operator means. If the new one differs from the stored one, the state belongs to another plan, and
//! must not be used. The record also says which tables of the store belong to which operator.
//!
//! A *dataflow* is the graph of incremental operators that maintains a materialized view. The *lineage* of an operator
//! is a hash of how its rows are computed from the input tables.

use bytes::{Buf, Bytes};

use crate::CompileError;
use crate::lineage::Digest;

/// The version of the encodings of operator state. State of another version is not used.
const STATE_VERSION: u8 = 2;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StateLayout {
    /// Covers the lineage of the result, and of each operator that has state.
    pub fingerprint: Digest,
    /// The number in the table names of each operator that has state. Storing them lets a later plan have more or fewer
    /// operators without state.
    pub table_numbers: Vec<u32>,
}

impl StateLayout {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![STATE_VERSION];
        out.extend(self.fingerprint.0.to_be_bytes());
        out.extend(self.table_numbers.iter().flat_map(|number| number.to_be_bytes()));
        out
    }

    pub fn decode(mut bytes: Bytes) -> Result<Self, CompileError> {
        match (bytes.try_get_u8(), bytes.try_get_u128()) {
            (Ok(STATE_VERSION), Ok(fingerprint)) => {
                let table_numbers = std::iter::from_fn(|| bytes.try_get_u32().ok()).collect();
                Ok(Self { fingerprint: Digest(fingerprint), table_numbers })
            }
            _ => Err(CompileError::StateOfAnotherPlan),
        }
    }
}
