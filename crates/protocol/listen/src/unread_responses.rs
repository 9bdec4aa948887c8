//! Limits the memory of the responses that clients have not read yet.
//!
//! A client can send requests on thousands of connections, and read none of the answers. All protocols share one budget
//! for those, in which each user has a share.

use std::sync::LazyLock;

use axum::body::{Body, HttpBody, to_bytes};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;

use crate::route::Problem;
use crate::{Upload, UploadBudget, UploadsFull};

/// A smaller response fits into the buffer of its socket.
const COUNTED_BYTES_MIN: usize = 64 * 1024;

static UNREAD: LazyLock<UploadBudget> = LazyLock::new(|| UploadBudget::new(UploadBudget::USER_BYTES));

struct CountedBody {
    bytes: Bytes,
    _memory: Upload,
}

/// Counts a response of `bytes` until the result is dropped. One that is larger than a quarter of a user's share counts
/// as a quarter, so that any response can be sent.
pub fn hold_unread(user: &str, bytes: usize) -> Result<Upload, UploadsFull> {
    let mut memory = UNREAD.begin(user);
    memory.resize(bytes.min(UploadBudget::USER_BYTES / 4)).map(|()| memory)
}

/// Counts a body that is in memory as a whole, until it is written. If it does not fit, the response to a request that
/// `is_repeatable` is replaced by a refusal.
pub async fn count_unread(user: &str, is_repeatable: bool, response: Response) -> Response {
    let bytes = response.body().size_hint().exact().map_or(0, |bytes| bytes as usize);
    if bytes < COUNTED_BYTES_MIN {
        return response;
    }

    let memory = match hold_unread(user, bytes) {
        Ok(memory) => memory,
        Err(full) if is_repeatable => return Problem::too_many_requests(full.to_string()).into_response(),
        Err(_) => return response,
    };
    let (head, body) = response.into_parts();
    match to_bytes(body, bytes).await {
        Ok(bytes) => Response::from_parts(head, Body::from(Bytes::from_owner(CountedBody { bytes, _memory: memory }))),
        Err(error) => Problem::internal(error.to_string()).into_response(),
    }
}

impl AsRef<[u8]> for CountedBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests;
