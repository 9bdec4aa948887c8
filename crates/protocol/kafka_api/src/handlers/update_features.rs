//! Handles Kafka's UpdateFeatures request, with which tools enable newer protocols in a cluster.
//!
//! In Daybook, the levels of these features cannot change at run time, so only the current ones are accepted. As in
//! Kafka 4, one refused feature refuses the whole request, in every version.

use crate::broker::{Broker, Caller};
use crate::error_code::ErrorCode;
use crate::handlers::api_versions::FEATURES;
use crate::refusal::{Refusal, code_and_text};
use crate::wire::messages::update_features_request::FeatureUpdateKey;
use crate::wire::messages::update_features_response::UpdatableFeatureResult;
use crate::wire::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};

/// Before this version, a successful response lists the features.
const WITHOUT_RESULTS_FROM: i16 = 2;

/// The dispatcher has already checked the right ALTER on the cluster.
pub(super) async fn handle(
    _broker: &Broker,
    caller: &Caller,
    request: UpdateFeaturesRequest,
) -> UpdateFeaturesResponse {
    let outcome = request.feature_updates.iter().try_for_each(check);
    let (code, message) = code_and_text(&outcome);
    let response = UpdateFeaturesResponse::default().with_error_code(code).with_error_message(message);
    if outcome.is_err() || caller.version >= WITHOUT_RESULTS_FROM {
        return response;
    }
    let result = |asked: FeatureUpdateKey| {
        UpdatableFeatureResult::default().with_feature(asked.feature).with_error_message(None)
    };
    response.with_results(request.feature_updates.into_iter().map(result).collect())
}

fn check(asked: &FeatureUpdateKey) -> Result<(), Refusal> {
    let refused = |message| Err(Refusal::new(ErrorCode::InvalidUpdateVersion, message));
    let feature = &*asked.feature;
    match FEATURES.iter().find(|(name, _)| *name == feature) {
        Some((_, level)) if *level == asked.max_version_level => Ok(()),
        Some((_, level)) => refused(format!("feature {feature} is at level {level} and cannot be changed")),
        None => refused(format!("unknown feature {feature}")),
    }
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[
        always("timeout_ms", Fixed(4)),
        always(
            "feature_updates",
            List(&Struct(&[
                always("feature", Text),
                always("max_version_level", Fixed(2)),
                // Whether a lower level may be asked for; from version 1 on of which kind.
                always("upgrade_type", Fixed(1)),
            ])),
        ),
        since(1, "validate_only", Fixed(1)),
    ]
};
