//! Tests that a user's unread responses are limited, and that their memory returns.

use axum::http::StatusCode;
use axum::response::IntoResponse;

use super::{count_unread, hold_unread};
use crate::UploadBudget;

#[tokio::test]
async fn a_user_with_too_many_unread_responses_is_refused_and_others_are_not() {
    let respond = |user, is_repeatable| count_unread(user, is_repeatable, vec![0; 1 << 20].into_response());
    let _large = [(); 3].map(|()| hold_unread("ada", usize::MAX).unwrap());
    let mut unread = Vec::new();
    for _ in 0..UploadBudget::USER_BYTES / 4 / (1 << 20) {
        unread.push(respond("ada", true).await);
    }

    assert!(unread.iter().all(|response| response.status() == StatusCode::OK));
    assert_eq!(respond("ada", true).await.status(), StatusCode::TOO_MANY_REQUESTS);
    assert_eq!(respond("ada", false).await.status(), StatusCode::OK);
    assert_eq!(respond("bob", true).await.status(), StatusCode::OK);
    unread.pop();
    assert_eq!(respond("ada", true).await.status(), StatusCode::OK);
}
