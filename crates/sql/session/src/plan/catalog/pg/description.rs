//! The comments on relations, columns and schemas: `pg_description`, `obj_description` and `col_description`.

use std::collections::BTreeMap;

use datafusion::arrow::array::{AsArray, StringArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Int32Type};
use datafusion::common::Result;
use datafusion::logical_expr::ScalarFunctionArgs;
use daybook_sql_catalog::Commented;
use daybook_text::stored_name;

use super::oids::{int, oid, schema_oid};
use super::table_oids::{PG_CLASS, PG_NAMESPACE, catalog_oid};
use crate::plan::catalog::system_table::{SystemTable, integer, text, texts};
use crate::plan::catalog::{relations, schemas};
use crate::plan::names::SessionNames;

/// The OID of an object, the OID of its catalog, and the number of a column or 0.
type Described = (i32, i32, i32);

pub(super) fn pg_description(names: &SessionNames) -> SystemTable {
    let comments = comments(names);
    SystemTable::new(vec![oid("objoid"), oid("classoid"), integer("objsubid"), text("description")], move || {
        let row = |((object, class, column), text): (&Described, &String)| {
            vec![int(*object), int(*class), int(*column), texts(text)]
        };
        Ok(comments.iter().map(row).collect())
    })
}

/// `obj_description(oid [, catalog])`.
pub(crate) fn obj_description(names: &SessionNames, call: &ScalarFunctionArgs) -> Result<StringArray> {
    let comments = comments(names);
    let objects = cast(&call.args[0].to_array(call.number_rows)?, &DataType::Int32)?;
    let catalogs = call.args.get(1).map(|names| names.to_array(call.number_rows)).transpose()?;
    let catalogs = catalogs.map(|names| cast(&names, &DataType::Utf8)).transpose()?;

    let comment = |(row, object): (usize, Option<i32>)| {
        let of = |class: i32| comments.get(&(object?, class, 0));
        match &catalogs {
            Some(catalogs) => of(catalog_oid(catalogs.as_string::<i32>().value(row))?),
            None => of(PG_CLASS).or_else(|| of(PG_NAMESPACE)),
        }
    };
    Ok(objects.as_primitive::<Int32Type>().iter().enumerate().map(comment).collect())
}

/// `col_description(oid, column)`.
pub(crate) fn col_description(names: &SessionNames, call: &ScalarFunctionArgs) -> Result<StringArray> {
    let numbers = |at: usize| -> Result<_> { Ok(cast(&call.args[at].to_array(call.number_rows)?, &DataType::Int32)?) };
    let comments = comments(names);
    let objects = numbers(0)?;
    let columns = numbers(1)?;

    let pairs = objects.as_primitive::<Int32Type>().iter().zip(columns.as_primitive::<Int32Type>());
    Ok(pairs.map(|(object, column)| comments.get(&(object?, PG_CLASS, column?))).collect())
}

/// The comments on all objects that the user may see.
fn comments(names: &SessionNames) -> BTreeMap<Described, String> {
    let mut comments = BTreeMap::new();
    // Listing the relations plans all views.
    if names.definitions.all_with_public_schema().all(|each| !Commented::is_any_in(each)) {
        return comments;
    }

    for schema in schemas(names) {
        let text = names.definitions.schema(&schema).and_then(|found| Commented::own_comment(found));
        comments.extend(text.map(|text| ((schema_oid(&schema), PG_NAMESPACE, 0), text.to_owned())));
    }

    let relations = relations(names);
    let oids = relations.oids();
    for relation in relations.iter().filter(|relation| relation.kind != crate::plan::catalog::RelationKind::System) {
        let Some(found) = names.definitions.get(&stored_name(Some(&relation.schema_name), &relation.name)) else {
            continue;
        };
        let columns = relation.columns.fields().iter().map(|field| Commented::Column(field.name()));
        for (part, number) in [Commented::Definition].into_iter().chain(columns).zip(0..) {
            comments
                .extend(part.comment_in(found).map(|text| ((oids.get(relation), PG_CLASS, number), text.to_owned())));
        }
    }
    comments
}
