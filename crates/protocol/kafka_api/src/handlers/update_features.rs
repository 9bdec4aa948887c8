//! UpdateFeatures: feature levels cannot change at run time, so only the current levels are accepted.

use crate::broker::{Broker, Caller};
use crate::error_code::ErrorCode;
use crate::handlers::api_versions::FEATURES;
use crate::handlers::refusal::{Refusal, code_and_text};
use crate::wire::messages::update_features_request::FeatureUpdateKey;
use crate::wire::messages::update_features_response::UpdatableFeatureResult;
use crate::wire::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};

/// From this version on one error applies to the whole request; earlier versions have a result per feature.
const ALL_OR_NOTHING_FROM: i16 = 2;

pub(super) async fn handle(
    _broker: &Broker,
    caller: &Caller,
    request: UpdateFeaturesRequest,
) -> UpdateFeaturesResponse {
    let outcomes = request.feature_updates.into_iter().map(|asked| (check(&asked), asked.feature));
    if caller.version >= ALL_OR_NOTHING_FROM {
        let refused = outcomes.map(|(outcome, _)| outcome).find(Result::is_err).unwrap_or(Ok(()));
        let (code, message) = code_and_text(&refused);
        return UpdateFeaturesResponse::default().with_error_code(code).with_error_message(message);
    }
    let result = |(outcome, feature)| {
        let (code, message) = code_and_text(&outcome);
        UpdatableFeatureResult::default().with_feature(feature).with_error_code(code).with_error_message(message)
    };
    UpdateFeaturesResponse::default().with_error_message(None).with_results(outcomes.map(result).collect())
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
