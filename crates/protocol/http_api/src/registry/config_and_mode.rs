//! The routes `/config` and `/mode` of the schema registry, for one subject or for the whole registry. A *subject* is a
//! named list of versions of a schema.
//!
//! The *config* has the level of compatibility that a new schema must meet. The *mode* says whether schemas can be
//! registered, are read-only, or are being imported with their own ids. A subject without its own value uses that of
//! the registry.
//!
//! `own_settings` are the values that are set on the subject itself, and `settings` are those in effect.
//! `check_writable` fails in a read-only mode. Without a subject in the path, the request concerns `WHOLE_REGISTRY`.

use axum::body::Body;
use daybook_auth::{Operation, Resource};
use daybook_command::{SubjectMode, SubjectSettings};
use daybook_registry::{RegistryError, SubjectReader};
use daybook_state::subject::WHOLE_REGISTRY;
use serde_json::{Map, Value};

use crate::registry::call::{Call, Reply, reply};
use crate::registry::documents::{ConfigDocument, ModeDocument};
use crate::registry::error_code::{
    ApiError, INVALID_LEVEL, INVALID_MODE, NO_SUBJECT_CONFIG, NO_SUBJECT_MODE, NOT_PERMITTED,
};

pub async fn config(call: Call) -> Reply<ConfigDocument> {
    let state = call.read_subject().await?.state;
    // The config and the mode are stored together. A subject that has set at most its mode has no config.
    if state.own_settings == only_mode(state.own_settings) && !shows_defaults(&call) {
        return Err(ApiError::new(NO_SUBJECT_CONFIG, "the subject has no config of its own; use defaultToGlobal=true"));
    }
    reply(config_document(state.settings))
}

pub async fn set_config(mut call: Call, body: Body) -> Reply<Value> {
    call.authorize(Operation::AlterConfigs)?;
    let request: Map<String, Value> = call.body(body).await?;

    let mut new = SubjectSettings::default();
    for (key, value) in &request {
        match (key.as_str(), value) {
            ("compatibility" | "compatibilityLevel", Value::String(level)) => {
                new.compatibility = Some(level.parse().map_err(|error| ApiError::new(INVALID_LEVEL, error))?);
            }
            ("compatibilityPolicy", _) if value == "STRICT" || value == "LENIENT" => {
                new.is_lenient = Some(value == "LENIENT")
            }
            ("normalize", Value::Bool(normalizes)) => new.normalizes = Some(*normalizes),
            (_, Value::Null | Value::Bool(false)) => {}
            _ => return Err(ApiError::new(NOT_PERMITTED, format!("the config {key} = {value} is not supported"))),
        }
    }

    change(call, "alter_schema_config", move |old| old.check_writable().map(|()| new.or(old.state.own_settings)))
        .await?;
    reply(request.into())
}

pub async fn delete_config(call: Call) -> Reply<ConfigDocument> {
    call.authorize(Operation::AlterConfigs)?;
    let old =
        change(call, "alter_schema_config", |old| old.check_writable().map(|()| only_mode(old.state.own_settings)));
    reply(config_document(old.await?))
}

pub async fn mode(call: Call) -> Reply<ModeDocument> {
    let state = call.read_subject().await?.state;
    if state.own_settings.mode.is_none() && !shows_defaults(&call) {
        return Err(ApiError::new(NO_SUBJECT_MODE, "the subject has no mode of its own; use defaultToGlobal=true"));
    }
    reply(ModeDocument { mode: state.settings.mode().name() })
}

pub async fn set_mode(mut call: Call, body: Body) -> Reply<ModeDocument> {
    call.authorize(Operation::AlterConfigs)?;
    let request: Value = call.body(body).await?;
    let name = request["mode"].as_str().unwrap_or_default();
    let mode: SubjectMode = name.parse().map_err(|error| ApiError::new(INVALID_MODE, error))?;

    if mode == SubjectMode::Import {
        // An import chooses ids, which all subjects share.
        call.caller.authorize(Operation::AlterConfigs, Resource::CLUSTER)?;
        let is_new = call.registry.subject(&call.path.subject).await?.state.settings.mode() != mode;
        if is_new && !call.flag("force") && has_versions(&call) {
            return Err(ApiError::new(
                NOT_PERMITTED,
                "schemas are already registered; use force=true to import anyway",
            ));
        }
    }

    replace_mode(call, Some(mode)).await?;
    reply(ModeDocument { mode: mode.name() })
}

pub async fn delete_mode(call: Call) -> Reply<ModeDocument> {
    call.authorize(Operation::AlterConfigs)?;
    let old = replace_mode(call, None).await?;
    reply(ModeDocument { mode: old.mode().name() })
}

async fn replace_mode(call: Call, mode: Option<SubjectMode>) -> Result<SubjectSettings, ApiError> {
    change(call, "alter_schema_mode", move |old| Ok(SubjectSettings { mode, ..old.state.own_settings })).await
}

/// Returns the settings that applied before.
async fn change(
    call: Call,
    action: &'static str,
    decide: impl Fn(&SubjectReader) -> Result<SubjectSettings, RegistryError> + Send + Sync + 'static,
) -> Result<SubjectSettings, ApiError> {
    let changed =
        call.audited(action, |_| true, |registry, name| async move { registry.configure(&name, decide).await });
    Ok(changed.await?.1.settings)
}

fn has_versions(call: &Call) -> bool {
    call.shard.inspect_schemas(|all| {
        let concerned = all.all().filter(|(name, _)| [WHOLE_REGISTRY, name].contains(&call.path.subject.as_str()));
        concerned.flat_map(|(_, versions)| versions).any(|each| !each.is_deleted)
    })
}

fn shows_defaults(call: &Call) -> bool {
    call.path.subject == WHOLE_REGISTRY || call.flag("defaultToGlobal")
}

fn only_mode(settings: SubjectSettings) -> SubjectSettings {
    SubjectSettings { mode: settings.mode, ..SubjectSettings::default() }
}

fn config_document(settings: SubjectSettings) -> ConfigDocument {
    ConfigDocument {
        compatibility_level: settings.compatibility().name(),
        normalize: settings.normalizes,
        compatibility_policy: settings.is_lenient.map(|is_lenient| if is_lenient { "LENIENT" } else { "STRICT" }),
    }
}
