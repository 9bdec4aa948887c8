//! Presents the files of one call of `read_parquet`, `read_csv` or `read_json` to DataFusion as a table. The list of
//! files and the columns are fixed when the statement is planned. `columns.rs` chooses the types, and `scan.rs` reads
//! the rows.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, StringArray};
use datafusion::arrow::datatypes::{Schema, SchemaRef};
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::Result;
use datafusion::datasource::TableType;
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown};
use datafusion::physical_plan::ExecutionPlan;
use daybook_query::{FileCall, FileFormat, SqlError, forward_scan};
use daybook_table::Column;
use daybook_table::write::assign;
use daybook_text::sqlstate;
use daybook_value::Zone;

use super::allowed_paths::{Access, FileLocation};
use super::columns::{self, ColumnTypes};
use super::options::ReadOptions;
use super::scan::FileScanExec;
use super::store::Found;
use crate::FileUser;

/// A footer can claim any number of rows, and the planner multiplies estimates.
const ESTIMATED_ROWS_MAX: u64 = 1 << 40;

#[derive(Debug)]
pub(super) struct FileTable(Arc<Files>);

pub(super) struct Files {
    pub location: FileLocation,
    pub options: ReadOptions,
    pub files: Vec<Found>,
    pub columns: Vec<Column>,
    pub schema: SchemaRef,
    /// The indexes of the columns that are inside the files, by the names that the readers return.
    pub inside: HashMap<String, usize>,
    /// The other columns by their indexes, with one value for each file.
    pub of_paths: HashMap<usize, ArrayRef>,
    /// The keys of `inside` in their order, if the call lists its columns.
    pub declared: Option<Vec<String>>,
    /// The SQL type of each column, if a sample has chosen it.
    pub sampled_types: Option<Vec<String>>,
    pub estimated_rows: usize,
    /// The time zone in which the text of a time without an offset is read.
    pub zone: Zone,
    pub memory_bytes_max: u64,
}

impl FileTable {
    pub fn find(call: &FileCall, user: &dyn FileUser, zone: Zone) -> Result<Self, SqlError> {
        let options = ReadOptions::of(call)?;
        // This checks that the user may read the path, and opens its directory or bucket.
        let location = FileLocation::authorize(user, &call.path, options.connection.as_deref(), Access::Read)?;
        let files = location.files(options.names_in_directory())?;
        if matches!(options.format, FileFormat::Parquet) {
            location.refuse_part_of_table()?;
        }
        let memory_bytes_max = user.memory_bytes_max();

        let mut path_texts = columns::of_paths(&location, &files, &options)?;
        let (list, rows) = if call.columns.is_empty() {
            let (types, rows) = columns::sample(&location, &files, &options, memory_bytes_max)?;
            (with_path_columns(types, &mut path_texts, &options)?, rows)
        } else {
            (call.columns.clone(), columns::rows_by_size(&files))
        };
        if list.is_empty() {
            let message = format!("\"{}\" is empty, so its columns are unknown", location.shown(&location.path));
            return Err(SqlError::new(sqlstate::BAD_COPY_FILE_FORMAT, message)
                .with_hint("list the columns, as in AS t (id bigint, name text)"));
        }
        let columns = columns::typed(&list)?;

        let mut inside = Vec::new();
        let mut of_paths = HashMap::new();
        let names = columns::column_names(list.iter().map(|(name, _)| name.as_str()))?;
        for (at, name) in names.into_iter().enumerate() {
            if let Some((_, texts)) = path_texts.iter().find(|(own, _)| *own == name) {
                // The value comes from the path, as in `year=2026`. `assign` converts these texts to the type of the
                // column.
                of_paths.insert(at, assign(&(Arc::new(texts.clone()) as ArrayRef), &columns[at], zone)?);
            } else {
                inside.push((name, at));
            }
        }

        Ok(Self(Arc::new(Files {
            schema: Arc::new(Schema::new(Vec::from_iter(columns.iter().map(Column::field)))),
            declared: (!call.columns.is_empty()).then(|| inside.iter().map(|(name, _)| name.clone()).collect()),
            inside: inside.into_iter().collect(),
            sampled_types: call.columns.is_empty().then(|| list.into_iter().map(|(_, sql_type)| sql_type).collect()),
            estimated_rows: rows.min(ESTIMATED_ROWS_MAX) as usize,
            location,
            options,
            files,
            columns,
            of_paths,
            zone,
            memory_bytes_max,
        })))
    }

    async fn plan_scan(
        &self,
        state: &dyn Session,
        projection: Option<&[usize]>,
        filters: &[Expr],
        _limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(Arc::new(FileScanExec::new(Arc::clone(&self.0), state, projection, filters)?))
    }
}

impl TableProvider for FileTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.0.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        // A filter skips files and row groups; the plan filters again.
        Ok(vec![TableProviderFilterPushDown::Inexact; filters.len()])
    }

    forward_scan!(FileTable);
}

/// It omits the store, which has the credentials.
impl fmt::Debug for Files {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}('{}')", self.options.format.function(), self.location.shown(&self.location.path))
    }
}

/// A column inside the files replaces a partition with the same name.
fn with_path_columns(
    mut types: ColumnTypes,
    path_texts: &mut Vec<(String, StringArray)>,
    options: &ReadOptions,
) -> Result<Vec<(String, String)>, SqlError> {
    if options.adds_filename && types.has("filename") {
        return Err(SqlError::new(sqlstate::DUPLICATE_COLUMN, "the files already have a column \"filename\"")
            .with_hint("remove the option filename"));
    }

    path_texts.retain(|(name, _)| !types.has(name));
    for (name, texts) in &*path_texts {
        if name == "filename" { types.add(name, None) } else { types.add_texts(name, texts, false) }?;
    }
    Ok(types.into_list())
}
