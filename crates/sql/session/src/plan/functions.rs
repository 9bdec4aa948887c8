//! The SQL functions whose results depend on the session or on the catalog.
//!
//! These are functions for the user and the settings, such as `current_setting`, and those that psql and drivers call
//! in catalog queries, such as `pg_get_viewdef` and `pg_table_is_visible`. One table lists each name with the kind of
//! its result. Functions for features that Daybook lacks return constants. The larger families are in `functions/`.
//!
//! Most functions hold `names` (`plan/names.rs`), which has the catalog, the settings and the rights of its session.
//! The functions are created once and outlive changes of the catalog, so a call uses `names.now()`, which has the
//! current definitions. The planner turns casts such as `::regclass` into calls of the `daybook_reg…` functions.

pub(crate) mod advisory_locks;
mod has_privilege;
mod reset_statements;
pub(crate) mod sequences;
pub(crate) mod set_config;
pub(crate) mod signal_backend;

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use datafusion::arrow::array::{
    Array, ArrayRef, AsArray, BooleanArray, Int32Array, ListBuilder, StringArray, StringBuilder,
};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Int32Type, Int64Type};
use datafusion::common::{DataFusionError, Result};
use datafusion::logical_expr::{
    ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, TypeSignature, Volatility,
};
use datafusion::scalar::ScalarValue;
use daybook_query::{SqlError, with_public_schema};
use daybook_text::{PUBLIC, TEMPORARY, parse_name, quoted, sqlstate};

use crate::context::advisory_locks::LockAction;
use crate::context::settings::refuse_show_only;
use crate::plan::catalog::pg::{
    Roles, catalog_oid, check_definition, default_acl, description, index_definition, pg_type, schema_oid, type_name,
    type_oid,
};
use crate::plan::catalog::{relations, schemas};
use crate::plan::names::SessionNames;

pub(crate) const CURRENT_SETTING: &str = "current_setting";

/// The kind of result that a function returns.
#[derive(Clone)]
enum Kind {
    Value(ScalarValue),
    Setting(Arc<SessionNames>),
    SetConfig(Arc<SessionNames>),
    Sequence(Arc<SessionNames>),
    AdvisoryLock(Arc<SessionNames>, LockAction),
    FormatType,
    /// Returns its first argument, because the catalog already has expressions as text.
    Expression,
    /// Converts between a relation's name and OID.
    Relation(Arc<SessionNames>),
    /// Converts between a schema's name and OID.
    Schema(Arc<SessionNames>),
    /// Converts between a type's name and OID.
    Type,
    /// The name of its argument's type.
    TypeOf,
    EncodingName,
    /// The statement that would make the index, or the constraint, of a primary key.
    KeyDefinition(Arc<SessionNames>),
    /// The SELECT of a view.
    ViewDefinition(Arc<SessionNames>),
    /// Whether a relation can be named without its schema.
    Visible(Arc<SessionNames>),
    /// The first schema of the search path, or with an argument all of them.
    SearchPath(Arc<SessionNames>),
    /// The comment on an object, or on a column.
    Description(Arc<SessionNames>),
    TemporarySchema(Arc<SessionNames>),
    PrettySize,
    RoleName(Arc<SessionNames>),
    DefaultAcl(Arc<SessionNames>),
    HasPrivilege(Arc<SessionNames>, has_privilege::Object),
}

pub(crate) fn of_session(process: i32, names: &Arc<SessionNames>) -> Vec<Arc<ScalarUDF>> {
    let settings = &names.settings;
    let mut functions = vec![
        function(CURRENT_SETTING, &[1, 2], DataType::Utf8, Kind::Setting(Arc::clone(names))),
        function(set_config::SET_CONFIG, &[3], DataType::Utf8, Kind::SetConfig(Arc::clone(names))),
        function("format_type", &[2], DataType::Utf8, Kind::FormatType),
        function("pg_get_expr", &[2, 3], DataType::Utf8, Kind::Expression),
        function("pg_typeof", &[1], DataType::Utf8, Kind::TypeOf),
        function("daybook_regclass", &[1], DataType::Null, Kind::Relation(Arc::clone(names))),
        function("daybook_regnamespace", &[1], DataType::Null, Kind::Schema(Arc::clone(names))),
        function("acldefault", &[2], DataType::new_list(DataType::Utf8, true), Kind::DefaultAcl(Arc::clone(names))),
        function("daybook_regtype", &[1], DataType::Null, Kind::Type),
        function("to_regclass", &[1], DataType::Int32, Kind::Relation(Arc::clone(names))),
        function("to_regtype", &[1], DataType::Int32, Kind::Type),
        function("pg_get_viewdef", &[1, 2], DataType::Utf8, Kind::ViewDefinition(Arc::clone(names))),
        function("pg_get_indexdef", &[1, 3], DataType::Utf8, Kind::KeyDefinition(Arc::clone(names))),
        function("pg_get_constraintdef", &[1, 2], DataType::Utf8, Kind::KeyDefinition(Arc::clone(names))),
        function("pg_table_is_visible", &[1], DataType::Boolean, Kind::Visible(Arc::clone(names))),
        function("current_schema", &[0], DataType::Utf8, Kind::SearchPath(Arc::clone(names))),
        function(
            "current_schemas",
            &[1],
            DataType::new_list(DataType::Utf8, true),
            Kind::SearchPath(Arc::clone(names)),
        ),
        function("obj_description", &[1, 2], DataType::Utf8, Kind::Description(Arc::clone(names))),
        function("col_description", &[2], DataType::Utf8, Kind::Description(Arc::clone(names))),
        function("pg_my_temp_schema", &[0], DataType::Int32, Kind::TemporarySchema(Arc::clone(names))),
        function("pg_size_pretty", &[1], DataType::Utf8, Kind::PrettySize),
        function("pg_encoding_to_char", &[1], DataType::Utf8, Kind::EncodingName),
        function("pg_get_userbyid", &[1], DataType::Utf8, Kind::RoleName(Arc::clone(names))),
        function("pg_is_in_recovery", &[0], DataType::Boolean, Kind::Value(settings.is_standby().into())),
        function("session_user", &[0], DataType::Utf8, Kind::Value(settings.session_user().into())),
        function("pg_backend_pid", &[0], DataType::Int32, Kind::Value(ScalarValue::Int32(Some(process)))),
        function("pg_table_size", &[1], DataType::Int64, Kind::Value(ScalarValue::Int64(Some(0)))),
    ];
    for (name, object) in has_privilege::FUNCTIONS {
        let arguments = [object.arguments(), object.arguments() + 1];
        functions.push(function(name, &arguments, DataType::Boolean, Kind::HasPrivilege(Arc::clone(names), object)));
    }
    for (name, arguments, returns) in sequences::FUNCTIONS {
        functions.push(function(name, arguments, returns, Kind::Sequence(Arc::clone(names))));
    }
    for (name, action) in advisory_locks::FUNCTIONS {
        let (arguments, returns) = advisory_locks::signature(action);
        functions.push(function(name, arguments, returns, Kind::AdvisoryLock(Arc::clone(names), action)));
    }
    functions.extend(signal_backend::functions(names));
    functions.push(reset_statements::function(names));
    let none = ScalarValue::Utf8(None);
    for (name, arguments) in NO_TEXT {
        functions.push(function(name, arguments, DataType::Utf8, Kind::Value(none.clone())));
    }
    for (name, arguments, value) in FLAGS {
        let value = ScalarValue::Boolean(Some(*value));
        functions.push(function(name, arguments, DataType::Boolean, Kind::Value(value)));
    }
    for (name, arguments) in SIZES {
        functions.push(function(name, arguments, DataType::Int64, Kind::Value(ScalarValue::Int64(Some(0)))));
    }
    functions
}

/// Whether `function` is one of [`of_session`] that reads the catalog, the rights or the settings.
pub(crate) fn is_of_session(function: &ScalarUDF) -> bool {
    function.inner().is::<SessionFunction>()
}

/// Compatibility functions that have no information to return.
const NO_TEXT: &[(&str, &[usize])] = &[
    ("shobj_description", &[2]),
    ("pg_get_partkeydef", &[1]),
    ("pg_get_triggerdef", &[1, 2]),
    ("pg_get_ruledef", &[1, 2]),
    ("pg_get_functiondef", &[1]),
    ("pg_get_function_result", &[1]),
    ("pg_get_function_arguments", &[1]),
    ("pg_get_function_identity_arguments", &[1]),
    ("pg_get_statisticsobjdef_columns", &[1]),
    ("pg_tablespace_location", &[1]),
    ("pg_postmaster_start_time", &[0]),
];

const FLAGS: &[(&str, &[usize], bool)] = &[
    ("pg_type_is_visible", &[1], true),
    ("pg_function_is_visible", &[1], true),
    ("pg_is_other_temp_schema", &[1], false),
    ("pg_relation_is_publishable", &[1], false),
];

const SIZES: &[(&str, &[usize])] = &[
    ("pg_relation_size", &[1, 2]),
    ("pg_total_relation_size", &[1]),
    ("pg_database_size", &[1]),
    ("pg_indexes_size", &[1]),
    ("txid_current", &[0]),
];

fn function(name: &'static str, arguments: &[usize], returns: DataType, kind: Kind) -> Arc<ScalarUDF> {
    let signature = |count: &usize| if *count == 0 { TypeSignature::Nullary } else { TypeSignature::Any(*count) };
    // A volatile function is not called during planning.
    let is_volatile = matches!(kind, Kind::SetConfig(_) | Kind::Sequence(_) | Kind::AdvisoryLock(..))
        && name != sequences::NAME_OF_SEQUENCE;
    let volatility = if is_volatile { Volatility::Volatile } else { Volatility::Stable };
    let signature = Signature::one_of(arguments.iter().map(signature).collect(), volatility);
    Arc::new(ScalarUDF::new_from_impl(SessionFunction { name, signature, returns, kind }))
}

struct SessionFunction {
    name: &'static str,
    signature: Signature,
    /// Null means that the type depends on the argument: an OID for a name, and a name for an OID.
    returns: DataType,
    kind: Kind,
}

impl fmt::Debug for SessionFunction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SessionFunction").field("name", &self.name).finish_non_exhaustive()
    }
}

impl PartialEq for SessionFunction {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for SessionFunction {}

impl Hash for SessionFunction {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

fn is_text(kind: &DataType) -> bool {
    matches!(kind, DataType::Utf8 | DataType::Utf8View | DataType::LargeUtf8 | DataType::Null)
}

impl ScalarUDFImpl for SessionFunction {
    fn name(&self) -> &str {
        self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, arguments: &[DataType]) -> Result<DataType> {
        Ok(match &self.returns {
            DataType::Null if arguments.first().is_some_and(is_text) => DataType::Int32,
            DataType::Null => DataType::Utf8,
            other => other.clone(),
        })
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let array = |at: usize, kind: &DataType| -> Result<ArrayRef> {
            Ok(cast(&args.args[at].to_array(args.number_rows)?, kind)?)
        };
        let answer: ArrayRef = match &self.kind {
            Kind::Value(value) => return Ok(ColumnarValue::Scalar(value.clone())),
            Kind::SetConfig(names) => set_config::call(names, &args)?,
            Kind::Sequence(names) => sequences::call(&names.now(), self.name, &args).map_err(external)?,
            Kind::AdvisoryLock(names, action) => return advisory_locks::call(names, self.name, *action, &args),
            Kind::Setting(session) => {
                let settings = session.at.settings.lock().clone().unwrap_or_else(|| Arc::clone(&session.settings));
                let names = array(0, &DataType::Utf8)?;
                names.as_string::<i32>().iter().flatten().try_for_each(refuse_show_only).map_err(external)?;
                let value = |name: Option<&str>| settings.get(name?).ok().map(str::to_owned);
                Arc::new(names.as_string::<i32>().iter().map(value).collect::<StringArray>())
            }
            Kind::FormatType => {
                let types = array(0, &DataType::Int32)?;
                let modifiers = array(1, &DataType::Int32)?;
                let modifiers = modifiers.as_primitive::<Int32Type>();
                let pairs = types.as_primitive::<Int32Type>().iter().zip(modifiers.iter());
                Arc::new(
                    pairs.map(|(oid, modifier)| Some(type_name(oid?, modifier.unwrap_or(-1)))).collect::<StringArray>(),
                )
            }
            Kind::Expression => array(0, &DataType::Utf8)?,
            Kind::TypeOf => {
                let (oid, ..) = pg_type(&args.arg_fields[0]);
                return Ok(ColumnarValue::Scalar(ScalarValue::from(type_name(oid, -1))));
            }
            Kind::EncodingName => {
                let encodings = array(0, &DataType::Int32)?;
                let name = |number: Option<i32>| Some(if number? == 6 { "UTF8" } else { "" });
                Arc::new(encodings.as_primitive::<Int32Type>().iter().map(name).collect::<StringArray>())
            }
            Kind::SearchPath(names) => {
                return Ok(ColumnarValue::Scalar(current_schemas(&names.now(), args.args.first())));
            }
            Kind::Visible(names) => {
                let path = names.now().search_path();
                let relations = relations(&names.now());
                let hidden_sequences = sequences::outside_path(&names.now());
                let visible = |oid: Option<i32>| {
                    let oid = oid?;
                    if hidden_sequences.contains(&oid) {
                        return Some(false);
                    }
                    Some(
                        relations
                            .with_oid(oid)
                            .is_none_or(|relation| path.is_visible(&relation.schema_name, &relation.name)),
                    )
                };
                let numbers = array(0, &DataType::Int32)?;
                Arc::new(numbers.as_primitive::<Int32Type>().iter().map(visible).collect::<BooleanArray>())
            }
            Kind::Schema(names) => schema(&args.args[0].to_array(args.number_rows)?, &names.now())?,
            Kind::DefaultAcl(names) => {
                default_acls(&array(0, &DataType::Utf8)?, &array(1, &DataType::Int32)?, &names.now())
            }
            Kind::HasPrivilege(names, object) => Arc::new(has_privilege::call(&names.now(), *object, &args)?),
            Kind::RoleName(names) => {
                let roles = Roles::of(&names.now()).by_oid();
                let oids = array(0, &DataType::Int32)?;
                let name = |oid: i32| roles.get(&oid).cloned().unwrap_or_else(|| format!("unknown (OID={oid})"));
                Arc::new(oids.as_primitive::<Int32Type>().iter().map(|oid| oid.map(name)).collect::<StringArray>())
            }
            Kind::Description(names) if self.name == "col_description" => {
                Arc::new(description::col_description(&names.now(), &args)?)
            }
            Kind::Description(names) => Arc::new(description::obj_description(&names.now(), &args)?),
            Kind::TemporarySchema(names) => {
                let exists = names.now().definitions.has_schema(TEMPORARY);
                return Ok(ColumnarValue::Scalar(ScalarValue::from(if exists { schema_oid(TEMPORARY) } else { 0 })));
            }
            Kind::PrettySize => {
                let sizes = array(0, &DataType::Int64)?;
                Arc::new(
                    sizes.as_primitive::<Int64Type>().iter().map(|bytes| Some(pretty(bytes?))).collect::<StringArray>(),
                )
            }
            Kind::Type if is_text(args.arg_fields[0].data_type()) => {
                let names = array(0, &DataType::Utf8)?;
                let may_be_missing = self.name == "to_regtype";
                let number = |name: Option<&str>| {
                    if may_be_missing {
                        return Ok(name.and_then(type_oid));
                    }
                    let missing = || {
                        external(SqlError::new(
                            sqlstate::UNDEFINED_OBJECT,
                            format!("type \"{}\" does not exist", name.unwrap_or("")),
                        ))
                    };
                    name.map(|name| type_oid(name).ok_or_else(missing)).transpose()
                };
                let numbers = names.as_string::<i32>().iter().map(number).collect::<Result<Vec<_>>>()?;
                Arc::new(Int32Array::from(numbers))
            }
            Kind::Type => {
                let types = array(0, &DataType::Int32)?;
                let name = |oid: Option<i32>| Some(type_name(oid?, -1));
                Arc::new(types.as_primitive::<Int32Type>().iter().map(name).collect::<StringArray>())
            }
            Kind::ViewDefinition(names) => {
                let relations = relations(&names.now());
                let select = |oid: Option<i32>| {
                    let view = relations.with_oid(oid?)?;
                    Some(view_definition(view.select.as_ref()?, &names.now()))
                };
                let views = array(0, &DataType::Int32)?;
                Arc::new(views.as_primitive::<Int32Type>().iter().map(select).collect::<StringArray>())
            }
            Kind::KeyDefinition(names) => {
                let relations = relations(&names.now());
                let oids = relations.oids();
                let keys = array(0, &DataType::Int32)?;
                // The second of three arguments names one column of the index.
                let columns = if args.args.len() == 3 { Some(array(1, &DataType::Int32)?) } else { None };
                let columns = columns.as_ref().map(|columns| columns.as_primitive::<Int32Type>());
                let is_index = self.name == "pg_get_indexdef";
                let indexes = oids.indexes(&relations);
                let define = |(row, oid): (usize, Option<i32>)| {
                    let Some((relation, index, _)) = indexes.iter().find(|(.., own)| Some(*own) == oid) else {
                        return check_definition(&relations, oids, oid.filter(|_| !is_index)?, args.args.len() == 2);
                    };
                    if !is_index {
                        return Some(format!("{} ({})", index.constraint_type()?, index.definition.list()));
                    }
                    let column = columns.map_or(0, |columns| columns.value(row));
                    Some(index_definition(relation, index, usize::try_from(column).unwrap_or_default()))
                };
                Arc::new(keys.as_primitive::<Int32Type>().iter().enumerate().map(define).collect::<StringArray>())
            }
            Kind::Relation(names) => {
                let must = self.name != "to_regclass";
                relation(&args.args[0].to_array(args.number_rows)?, names, must)?
            }
        };
        Ok(ColumnarValue::Array(answer))
    }
}

fn current_schemas(names: &SessionNames, includes_implicit: Option<&ColumnarValue>) -> ScalarValue {
    let mut schemas = names.search_path().schemas;
    let Some(flag) = includes_implicit else { return ScalarValue::Utf8(schemas.into_iter().next()) };

    let implicit = "pg_catalog".to_owned();
    if matches!(flag, ColumnarValue::Scalar(ScalarValue::Boolean(Some(true)))) && !schemas.contains(&implicit) {
        schemas.insert(0, implicit);
    }
    let schemas: Vec<_> = schemas.into_iter().map(ScalarValue::from).collect();
    ScalarValue::List(ScalarValue::new_list_nullable(&schemas, &DataType::Utf8))
}

fn pretty(bytes: i64) -> String {
    let mut size = bytes;
    for unit in ["bytes", "kB", "MB", "GB"] {
        if size.abs() < 10 * 1024 {
            return format!("{size} {unit}");
        }
        size /= 1024;
    }
    format!("{size} TB")
}

fn external(error: SqlError) -> DataFusionError {
    DataFusionError::External(Box::new(error))
}

/// `pg_dump` has an empty search path, and removes the last character, which it expects to be a semicolon.
fn view_definition(select: &str, names: &SessionNames) -> String {
    let sees_public = names.search_path().schemas.iter().any(|schema| schema == PUBLIC);
    let qualified = if sees_public { None } else { with_public_schema(select) };
    format!("{};", qualified.as_deref().unwrap_or(select))
}

fn default_acls(kinds: &ArrayRef, owners: &ArrayRef, names: &SessionNames) -> ArrayRef {
    let roles = Roles::of(names).by_oid();
    let mut lists = ListBuilder::new(StringBuilder::new());
    for (kind, owner) in kinds.as_string::<i32>().iter().zip(owners.as_primitive::<Int32Type>()) {
        let owner = owner.map(|oid| roles.get(&oid).cloned().unwrap_or_else(|| oid.to_string()));
        lists.append_option(kind.zip(owner).map(|(kind, owner)| default_acl(kind, &owner).into_iter().map(Some)));
    }
    Arc::new(lists.finish())
}

/// The OIDs of the schemas with these names, or the names of those with these OIDs.
fn schema(array: &ArrayRef, names: &SessionNames) -> Result<ArrayRef> {
    let visible = schemas(names);
    if !is_text(array.data_type()) {
        let numbers = cast(array, &DataType::Int32)?;
        let name = |oid: i32| {
            visible.iter().find(|own| schema_oid(own) == oid).map_or_else(|| oid.to_string(), |own| quoted(own))
        };
        return Ok(Arc::new(
            numbers.as_primitive::<Int32Type>().iter().map(|oid| oid.map(name)).collect::<StringArray>(),
        ));
    }

    let number = |text: &str| {
        let name = parse_name(text).ok().filter(|name| name.schema.is_none() && visible.contains(&name.name));
        name.map(|name| schema_oid(&name.name)).or_else(|| text.parse().ok()).ok_or_else(|| {
            external(SqlError::new(sqlstate::INVALID_SCHEMA_NAME, format!("schema \"{text}\" does not exist")))
        })
    };
    let texts = cast(array, &DataType::Utf8)?;
    let numbers = texts.as_string::<i32>().iter().map(|text| text.map(number).transpose());
    Ok(Arc::new(numbers.collect::<Result<Int32Array>>()?))
}

/// The OIDs of the relations with these names, or the names of those with these OIDs. With `must`, as in a cast to
/// `regclass`, an unknown name is an error, or 0 if it begins with `pg_`. Without it, as in `to_regclass`, it is NULL.
fn relation(array: &ArrayRef, names: &SessionNames, must: bool) -> Result<ArrayRef> {
    let path = names.now().search_path();
    let relations = relations(&names.now());
    let oids = relations.oids();
    if !is_text(array.data_type()) {
        let numbers = cast(array, &DataType::Int32)?;
        let name = |oid: Option<i32>| {
            let oid = oid?;
            Some(relations.with_oid(oid).map_or_else(
                || sequences::name_of_oid(&names.now(), oid).unwrap_or_else(|| oid.to_string()),
                |relation| match &relation.schema_name {
                    schema if path.is_visible(schema, &relation.name) => quoted(&relation.name),
                    schema => format!("{}.{}", quoted(schema), quoted(&relation.name)),
                },
            ))
        };
        return Ok(Arc::new(numbers.as_primitive::<Int32Type>().iter().map(name).collect::<StringArray>()));
    }
    let texts = cast(array, &DataType::Utf8)?;
    let number = |text: Option<&str>| {
        let Some(text) = text else { return Ok(None) };
        if let Ok(number) = text.parse::<i32>() {
            return Ok(Some(number));
        }
        // As in PostgreSQL, a name such as `page-views` needs no quotes here.
        let parts = daybook_text::parse_name(text).ok();
        let unquoted = parts.map(|parts| Vec::from_iter(parts.schema.into_iter().chain([parts.name])).join("."));
        let unquoted = unquoted.as_deref().unwrap_or(text);
        let found = relations.iter().find(|relation| match unquoted.strip_suffix(&*relation.name) {
            Some("") => path.is_visible(&relation.schema_name, unquoted),
            prefix => prefix.and_then(|prefix| prefix.strip_suffix('.')) == Some(&*relation.schema_name),
        });
        let name = unquoted.rsplit('.').next().unwrap_or(unquoted);
        match found.map(|relation| oids.get(relation)).or_else(|| sequences::oid_of(&names.now(), text)) {
            Some(oid) => Ok(Some(oid)),
            // No row refers to the other catalogs.
            None if name.starts_with("pg_") || !must => Ok(catalog_oid(name).or(must.then_some(0))),
            None => Err(external(SqlError::unknown_relation(text))),
        }
    };
    let numbers = texts.as_string::<i32>().iter().map(number).collect::<Result<Vec<_>>>()?;
    Ok(Arc::new(Int32Array::from(numbers)))
}
