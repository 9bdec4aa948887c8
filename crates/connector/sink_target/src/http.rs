//! HTTP requests whose answers have a limited size.

use reqwest::{RequestBuilder, StatusCode};

use crate::TargetError;

/// Sends a request, and returns the status and the body of its answer.
pub async fn exchange(request: RequestBuilder, bytes_max: usize) -> Result<(StatusCode, Vec<u8>), TargetError> {
    let (mut response, mut body) = (request.send().await?, Vec::new());
    while let Some(chunk) = response.chunk().await? {
        if body.len() + chunk.len() > bytes_max {
            return Err(TargetError::Invalid(format!("an answer of the target exceeds {bytes_max} bytes")));
        }
        body.extend_from_slice(&chunk);
    }
    Ok((response.status(), body))
}
