//! Creates, changes and removes persistent (competing) subscriptions. Only their engine interprets the contents.

use bytes::Bytes;
use daybook_codec::{DecodeError, Reader, Writer};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::declare::Body;

/// Stores `body` under `name`. Also used to save progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PutSubscription {
    pub name: String,
    pub only_if: SubscriptionMustBe,
    pub body: Bytes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubscriptionMustBe {
    /// It must not exist, and is created.
    New,
    /// It must exist, and is updated.
    Known,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeleteSubscription {
    pub name: String,
}

#[derive(Clone, Copy, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
pub enum SubscriptionRefusal {
    #[error("the subscription already exists")]
    Exists,
    #[error("the subscription does not exist")]
    Unknown,
}

impl Body for PutSubscription {
    fn bytes(&self) -> usize {
        self.name.len() + self.body.len()
    }

    fn write(&self, out: &mut Writer) {
        out.text(&self.name);
        out.u8((self.only_if == SubscriptionMustBe::Known).into());
        out.rest(self.body.clone());
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        let name = from.text()?;
        let only_if = match from.u8()? {
            0 => SubscriptionMustBe::New,
            1 => SubscriptionMustBe::Known,
            _ => return Err(DecodeError::Malformed),
        };
        Ok(Self { name, only_if, body: from.rest() })
    }
}

impl Body for DeleteSubscription {
    fn bytes(&self) -> usize {
        self.name.len()
    }

    fn write(&self, out: &mut Writer) {
        out.text(&self.name);
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self { name: from.text()? })
    }
}
