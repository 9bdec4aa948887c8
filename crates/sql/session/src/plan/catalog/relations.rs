//! Describes each table and view that the user may see, with its columns, key and indexes. `information_schema` and
//! `pg_catalog` both build their rows from these descriptions. A view does not store its columns, so they are found by
//! planning its query.
//!
//! `names` (`plan/names.rs`) has the catalog and the rights of the session. `unchecked()` copies it without the checks
//! of a query, so that the columns of a view are known even if the user may not read its inputs. A materialized view
//! with the option `refresh` is stored as a table, so `shown_kind()` can differ from `kind`.

use std::collections::{BTreeSet, HashMap};
use std::ops::Deref;
use std::sync::Arc;

use datafusion::arrow::datatypes::{Field, Schema, SchemaRef};
use daybook_auth::{Operation, Resource};
use daybook_handle::DefinitionKind;
use daybook_query::{Named, Names, QueryContext, SqlError};
use daybook_sql_catalog::{CatalogItem, IndexDefinition, IndexKind};
use daybook_table::{Check, Column, ColumnIdentity, Generation, Relation};
use daybook_text::{PUBLIC, SYSTEM_SCHEMAS, quoted, stored_name};

use super::pg::Oids;
use super::{DAYBOOK, daybook_schema};
use crate::context::internal_relations::is_internal;
use crate::context::output;
use crate::plan::names::SessionNames;

/// Keys in the metadata of a table's column, only in [`RelationInfo::columns`].
const DEFAULT_KEY: &str = "daybook.default";
const MODIFIER_KEY: &str = "daybook.modifier";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RelationKind {
    Table,
    View,
    MaterializedView,
    System,
}

/// All relations that a user may see.
#[derive(Debug)]
pub(crate) struct Relations {
    all: Vec<RelationInfo>,
    oids: Oids,
    /// The index in `all` for each OID.
    by_oid: HashMap<i32, usize>,
}

/// A relation as the catalogs show it.
#[derive(Clone, Debug)]
pub(crate) struct RelationInfo {
    pub schema_name: String,
    pub name: String,
    pub kind: RelationKind,
    pub columns: SchemaRef,
    /// Columns that identify a row, if known.
    pub key: Vec<usize>,
    /// The SELECT of a view.
    pub select: Option<String>,
    /// The declaration of a table.
    pub declared: Option<Arc<Relation>>,
    /// The first one is the index that PostgreSQL would have for `key`.
    pub indexes: Vec<IndexInfo>,
}

#[derive(Clone, Debug)]
pub(crate) struct IndexInfo {
    /// The name of the index, without a schema.
    pub name: String,
    pub definition: IndexDefinition,
    pub is_primary: bool,
}

impl Relations {
    pub fn oids(&self) -> &Oids {
        &self.oids
    }

    pub fn with_oid(&self, oid: i32) -> Option<&RelationInfo> {
        Some(&self.all[*self.by_oid.get(&oid)?])
    }
}

impl Deref for Relations {
    type Target = [RelationInfo];

    fn deref(&self) -> &[RelationInfo] {
        &self.all
    }
}

impl IndexInfo {
    /// The kind of constraint to which the index belongs, if any. That constraint has the name of the index.
    pub fn constraint_type(&self) -> Option<&'static str> {
        (self.definition.kind == IndexKind::Constraint).then_some(if self.is_primary {
            "PRIMARY KEY"
        } else {
            "UNIQUE"
        })
    }
}

impl RelationInfo {
    pub fn checks(&self) -> &[Check] {
        match self.declared.as_deref() {
            Some(Relation::Table { definition, .. }) => &definition.checks,
            _ => &[],
        }
    }

    /// How the column at index `at` is numbered, if it is an identity column. A serial column is not one.
    pub fn identity(&self, at: usize) -> Option<ColumnIdentity> {
        let Relation::Table { definition, .. } = self.declared.as_deref()? else { return None };
        definition.columns.get(at)?.identity.filter(|identity| identity.generation != Generation::Serial)
    }
}

/// The relations that users have defined, and those of `daybook`. A relation whose columns cannot be determined (its underlying
/// table is gone) is listed without columns.
pub(crate) fn relations(names: &SessionNames) -> Arc<Relations> {
    let Some(catalogs) = names.catalogs() else { return describe_all(names) };
    // Describing a view plans its query, which can name a catalog. So this must not run inside `get_or_init`.
    catalogs.relations.get().cloned().unwrap_or_else(|| {
        let described = describe_all(names);
        Arc::clone(catalogs.relations.get_or_init(|| described))
    })
}

fn describe_all(names: &SessionNames) -> Arc<Relations> {
    let visible = names.definitions.all().filter(|definition| names.privileges.sees(definition));
    let named = visible.filter(|definition| !is_internal(definition));
    let of_users = named.filter_map(|definition| defined(names, definition));
    let daybook = DAYBOOK.iter().map(|name| RelationInfo {
        schema_name: "daybook".to_owned(),
        name: (*name).to_owned(),
        kind: RelationKind::System,
        columns: daybook_schema(names, name).ok().flatten().unwrap_or_else(|| Arc::new(Schema::empty())),
        key: vec![],
        select: None,
        declared: None,
        indexes: vec![],
    });

    let all = Vec::from_iter(of_users.chain(daybook));
    let oids = Oids::of(&all);
    let by_oid = all.iter().enumerate().map(|(at, relation)| (oids.get(relation), at)).collect();
    Arc::new(Relations { all, oids, by_oid })
}

/// One relation, also of a system schema.
pub(crate) fn relation(names: &SessionNames, schema: Option<&str>, name: &str) -> Result<RelationInfo, SqlError> {
    let stored = names.search_path().resolve(schema, name);
    let found = match names.definitions.get(&stored).filter(|found| !is_internal(found)) {
        Some(definition) => names.privileges.sees(definition).then(|| defined(names, definition)).flatten(),
        None => match names.system(schema, name)? {
            Some((schema_name, Named::Table(table))) => {
                let name = name.to_owned();
                let kind = RelationKind::System;
                let columns = table.schema();
                Some(RelationInfo {
                    schema_name,
                    name,
                    kind,
                    columns,
                    key: vec![],
                    select: None,
                    declared: None,
                    indexes: vec![],
                })
            }
            _ => None,
        },
    };
    found.ok_or_else(|| {
        SqlError::unknown_relation(&stored_name(schema, name))
            .with_hint("SHOW TABLES and SHOW VIEWS list the relations")
    })
}

/// A user sees the schemas in which it may describe or create something.
pub(crate) fn schemas(names: &SessionNames) -> BTreeSet<String> {
    let may_create = |schema: &CatalogItem| {
        schema.kind == DefinitionKind::Schema
            && names.privileges.identity.allows(Operation::Create, Resource::view(&schema.name))
    };

    let visible =
        names.definitions.all().filter(|definition| names.privileges.sees(definition) || may_create(definition));
    let schemas = visible.map(|definition| names.definitions.split_name(&definition.name).0);
    schemas.chain([PUBLIC]).chain(SYSTEM_SCHEMAS).map(str::to_owned).collect()
}

/// The expression after `DEFAULT`, as it was written.
pub(crate) fn default_of(column: &Field) -> Option<&str> {
    column.metadata().get(DEFAULT_KEY).map(String::as_str)
}

/// The declared length of a `varchar`, or the decimal places of a time. For an array, that of its elements.
pub(super) fn modifier_of(column: &Field) -> Option<i32> {
    column.metadata().get(MODIFIER_KEY)?.parse().ok()
}

/// Returns `None` for a source, which is not a relation.
fn defined(names: &SessionNames, definition: &CatalogItem) -> Option<RelationInfo> {
    let kind = match definition.shown_kind() {
        DefinitionKind::Table => RelationKind::Table,
        DefinitionKind::View => RelationKind::View,
        DefinitionKind::MaterializedView => RelationKind::MaterializedView,
        _ => return None,
    };
    let select = match definition.shown_kind() {
        DefinitionKind::Table => None,
        _ => definition.view().ok().map(|view| names.definitions.spelled(&view.select).text().to_owned()),
    };
    let key = match definition.kind {
        DefinitionKind::Table => definition
            .relation()
            .ok()
            .and_then(|relation| relation.key_columns().map(<[usize]>::to_vec))
            .unwrap_or_default(),
        DefinitionKind::MaterializedView => {
            names.shared.views.view(&definition.name).and_then(|view| view.key()).unwrap_or_default()
        }
        _ => vec![],
    };
    let columns = columns(names, definition).unwrap_or_else(|_| Arc::new(Schema::empty()));
    let (schema, name) = names.definitions.split_name(&definition.name);
    let declared = (kind == RelationKind::Table).then(|| definition.relation().ok().cloned()).flatten();

    let key_names = Vec::from_iter(key.iter().filter_map(|at| Some(columns.fields().get(*at)?.name().clone())));
    let primary = (!key_names.is_empty()).then(|| IndexInfo {
        name: format!("{name}_pkey"),
        definition: IndexDefinition::of_columns(&key_names, IndexKind::Constraint),
        is_primary: true,
    });
    let usable =
        definition.indexes().into_iter().filter(|(_, index)| daybook_view::index_error(definition, index).is_none());
    let others = usable.map(|(name, definition)| IndexInfo {
        name: names.definitions.split_name(&name).1.to_owned(),
        definition,
        is_primary: false,
    });

    let indexes = primary.into_iter().chain(others).collect();
    Some(RelationInfo {
        schema_name: schema.to_owned(),
        name: name.to_owned(),
        kind,
        columns,
        key,
        select,
        declared,
        indexes,
    })
}

fn columns(names: &SessionNames, definition: &CatalogItem) -> Result<SchemaRef, SqlError> {
    let fresh = names.unchecked();
    let planned = match fresh.relation(Some("public"), &definition.name)? {
        Some(Named::Table(table)) => table.schema(),
        Some(Named::View { select }) => {
            let plan = QueryContext::new(Arc::new(fresh)).plan_stored(&select)?;
            Arc::clone(plan.schema().inner())
        }
        // An unchecked resolver applies no policies.
        Some(Named::Filtered(_)) | None => Arc::new(Schema::empty()),
    };
    let schema = output::schema(&planned);
    if definition.kind != DefinitionKind::Table {
        return Ok(schema);
    }

    let table = definition.table()?;
    let name = names.definitions.split_name(&definition.name);
    let fields =
        schema.fields().iter().zip(&table.columns).map(|(field, column)| with_declaration(field, column, name));
    Ok(Arc::new(Schema::new(Vec::from_iter(fields))))
}

fn with_declaration(field: &Field, column: &Column, (schema, table): (&str, &str)) -> Field {
    let mut metadata = field.metadata().clone();
    if column.identity.is_some_and(|identity| identity.generation == Generation::Serial) {
        let prefix = if schema == PUBLIC { String::new() } else { format!("{}.", quoted(schema)) };
        let sequence = prefix + &quoted(&format!("{table}_{}_seq", column.name));
        metadata.insert(DEFAULT_KEY.to_owned(), format!("nextval('{}'::regclass)", sequence.replace('\'', "''")));
    }
    if let Some(default) = column.default.as_ref().filter(|default| !default.eq_ignore_ascii_case("null")) {
        metadata.insert(DEFAULT_KEY.to_owned(), default.clone());
    }
    if column.is_padded() {
        metadata.insert(daybook_query::PG_TYPE_KEY.to_owned(), "bpchar".to_owned());
    }
    // A `UNIT` also sets the modifier, but does not change the type.
    if let Some(modifier) = column.modifier.filter(|_| column.unit.is_none()) {
        metadata.insert(MODIFIER_KEY.to_owned(), modifier.to_string());
    }
    field.clone().with_metadata(metadata)
}
