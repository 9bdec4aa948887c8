//! Declares the routes of the schema registry, with their paths, permissions and handlers. The paths are those of
//! Confluent's REST API, so that existing serializers and tools work unchanged.
//!
//! A *subject* is a named list of versions of a schema. `SignedIn` and `ByHandler` both require a signed-in client. The
//! text of `ByHandler` only documents the rights, which the handler itself checks.

use daybook_handle::ShardHandle;
use daybook_listen::route::Permission::{self, ByHandler, SignedIn};
use daybook_listen::route::{Parameter, Route, RouteGroup, Routes};
use daybook_registry::SchemaDocument;
use daybook_types::SchemaType;

use crate::registry::call::{ApiState, MEDIA_TYPE, reply};
use crate::registry::documents::{ConfigDocument, ModeDocument};
use crate::registry::error_code::ApiError;
use crate::registry::{config_and_mode, schemas, subjects};

type Group = RouteGroup<ApiState>;

const READ: Permission = ByHandler("READ on the subject");
const DELETED: Parameter = Parameter::query::<bool>("deleted", "Include soft-deleted versions.");
const FORCE: Parameter = Parameter::query::<bool>("force", "Make the change even if schemas exist or are in use.");
const FORMAT: Parameter = Parameter::query::<String>("format", "`serialized` for Protobuf, or `resolved` for Avro.");
const PREFIX: Parameter = Parameter::query::<String>("subjectPrefix", "Only subjects that begin with this text.");
const LIST: &[Parameter] = &[
    DELETED,
    Parameter::query::<bool>("deletedOnly", "List only what is soft-deleted."),
    Parameter::query::<u64>("offset", "The number of items to skip."),
    Parameter::query::<i64>("limit", "The maximum number of items. A negative number means all."),
];

pub fn routes(shard: ShardHandle) -> Routes {
    let group = of_subjects(of_schemas(Routes::group("Schema registry", ApiState::new(shard))));
    let group = of_settings(group, "", SignedIn, ByHandler("ALTER_CONFIGS on the cluster"));

    of_settings(group, "/{subject}", READ, ByHandler("ALTER_CONFIGS on the subject"))
        .add(Route::get("/contexts", "List contexts", SignedIn), async || reply(vec!["."]))
        // Serializers ask this first. If there are no associations, they name the subject after the topic.
        .add(Route::get("/associations/resources/{namespace}/{topic}", "List associations", SignedIn), async || {
            reply(Vec::<String>::new())
        })
        .finish()
        .method_fallback(async || ApiError::new(405, "the method is not allowed for this path"))
}

fn of_schemas(group: Group) -> Group {
    let latest = Parameter::query::<bool>("latestOnly", "List only the latest version of each subject.");
    let get = |path, summary| Route::get(path, summary, ByHandler("READ on a subject that has the schema"));

    group
        .add(
            Route::get("/schemas", "List schemas", SignedIn).parameters(LIST).parameters(&[PREFIX, latest]),
            schemas::list,
        )
        .add(Route::get("/schemas/types", "List the types of schemas", SignedIn), async || {
            reply(SchemaType::ALL.map(SchemaType::name).to_vec())
        })
        .add(get("/schemas/ids/{schema}", "Get a schema by id").parameters(&[FORMAT]), schemas::show)
        .add(get("/schemas/guids/{schema}", "Get a schema by GUID").parameters(&[FORMAT]), schemas::show)
        .add(get("/schemas/ids/{schema}/schema", "Get the text of a schema").parameters(&[FORMAT]), schemas::text)
        .add(get("/schemas/ids/{schema}/subjects", "List the subjects of a schema").parameters(LIST), schemas::subjects)
        .add(get("/schemas/ids/{schema}/versions", "List the uses of a schema").parameters(LIST), schemas::versions)
}

fn of_subjects(group: Group) -> Group {
    const SUBJECT: &str = "/subjects/{subject}";
    const VERSIONS: &str = "/subjects/{subject}/versions";
    const VERSION: &str = "/subjects/{subject}/versions/{version}";

    let normalize = Parameter::query::<bool>("normalize", "Store the canonical text.");
    let permanent = Parameter::query::<bool>("permanent", "Remove what is already soft-deleted.");
    let verbose = Parameter::query::<bool>("verbose", "Include the reasons.");
    let properties = ["key", "value"].map(|name| {
        Parameter::query::<Vec<String>>(name, "Repeat this for each property that the metadata must have.")
    });

    let get = |path: &str, summary| Route::get(path, summary, READ).parameters(&[DELETED, FORMAT]);
    let post = |path: &str, summary, rights| Route::post(path, summary, rights).accepts::<SchemaDocument>(MEDIA_TYPE);
    let check = |path, summary| post(&format!("/compatibility{path}"), summary, READ).parameters(&[verbose]);
    let delete = |path, summary| {
        Route::delete(path, summary, ByHandler("DELETE on the subject")).parameters(&[permanent, FORCE])
    };

    group
        .add(Route::get("/subjects", "List subjects", SignedIn).parameters(LIST).parameters(&[PREFIX]), subjects::list)
        .add(post(SUBJECT, "Find the version that has a schema", READ).parameters(&[DELETED]), subjects::look_up)
        .add(delete(SUBJECT, "Delete a subject"), subjects::delete)
        .add(
            get("/subjects/{subject}/metadata", "Find a version by metadata").parameters(&properties),
            subjects::with_metadata,
        )
        .add(Route::get(VERSIONS, "List versions", READ).parameters(LIST), subjects::versions)
        .add(
            post(VERSIONS, "Register a schema", ByHandler("WRITE on the subject")).parameters(&[normalize]),
            subjects::register,
        )
        .add(get(VERSION, "Get a version"), subjects::show)
        .add(delete(VERSION, "Delete a version"), subjects::delete_version)
        .add(get(&format!("{VERSION}/schema"), "Get the text of a version"), subjects::text)
        .add(
            Route::get(&format!("{VERSION}/referencedby"), "List the schemas that use a version", READ),
            subjects::referrers,
        )
        .add(check(VERSIONS, "Check a schema against a subject"), subjects::check)
        .add(check(VERSION, "Check a schema against a version"), subjects::check)
}

fn of_settings(group: Group, suffix: &str, read: Permission, alter: Permission) -> Group {
    let config = &format!("/config{suffix}");
    let mode = &format!("/mode{suffix}");
    let inherit =
        &[Parameter::query::<bool>("defaultToGlobal", "Return the registry's value if the subject has none.")];

    group
        .add(Route::get(config, "Get the compatibility config", read).parameters(inherit), config_and_mode::config)
        .add(
            Route::put(config, "Change the compatibility config", alter).accepts::<ConfigDocument>(MEDIA_TYPE),
            config_and_mode::set_config,
        )
        .add(Route::delete(config, "Reset the compatibility config", alter), config_and_mode::delete_config)
        .add(Route::get(mode, "Get the mode, such as READONLY", read).parameters(inherit), config_and_mode::mode)
        .add(
            Route::put(mode, "Set the mode", alter).accepts::<ModeDocument>(MEDIA_TYPE).parameters(&[FORCE]),
            config_and_mode::set_mode,
        )
        .add(Route::delete(mode, "Reset the mode", alter), config_and_mode::delete_mode)
}
