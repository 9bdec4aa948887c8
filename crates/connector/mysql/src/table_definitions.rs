//! Reads the definitions of the selected tables from MySQL's `information_schema`, as a [`Catalog`].
//!
//! The source uses it to check its options, to copy rows, and to give its SQL tables their columns. It also says which
//! tables cannot be captured, and why. It shows the present, so it can be newer than the part of the binlog that is
//! being read.
//!
//! The source `takes` a table if it captures its rows as records. It also selects its *outbox*, a table whose rows
//! become events. An `obstacle` is the reason why a table cannot be captured at all, such as another engine than
//! InnoDB.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use daybook_connector_api::source::CaptureError;
use daybook_connector_statements::source::{
    ColumnFacts, DatabaseSource, GeneratedColumn, SourceColumn, TableFacts, TableName, TableOutline, UpstreamTable,
    check_selection,
};
use daybook_database::Shape;

use crate::binlog_bytes::hex;
use crate::charset::Charset;
use crate::column_changes::ColumnAttributes;
use crate::connection::{Connection, quote_table};
use crate::foreign_keys::ForeignKey;
use crate::generated_columns;
use crate::numbered_columns::NumberedColumns;
use crate::progress::MySqlProgress;
use crate::records::{RowFormat, is_outbox};
use crate::statement::foreign_keys;
use crate::types_and_values::ColumnType;

const SYSTEM_DATABASES: [&str; 4] = ["mysql", "sys", "information_schema", "performance_schema"];

#[derive(Debug, Default)]
pub(crate) struct Catalog {
    pub tables: BTreeMap<TableName, Arc<CatalogTable>>,
    /// Selected tables that cannot be captured, with the reason and the remedy.
    unsupported: BTreeMap<TableName, String>,
    /// All tables of the databases, selected or not.
    outlines: Vec<TableOutline>,
    generated: BTreeMap<TableName, Vec<GeneratedColumn>>,
}

#[derive(Debug)]
pub(crate) struct CatalogTable {
    pub name: TableName,
    pub columns: Vec<CatalogColumn>,
    /// The columns by which the table can be read in chunks, in the order of their index. Can be empty.
    pub order: Vec<usize>,
    pub rows_about: u64,
    /// The table can have columns that the user may not select. `columns` omits them.
    pub has_only_column_grants: bool,
    /// Such a column is part of the primary key.
    pub has_denied_key: bool,
    /// Those that change its rows.
    pub foreign_keys: Vec<ForeignKey>,
    obstacle: Option<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct CatalogColumn {
    pub name: String,
    pub is_key: bool,
    /// For the results of queries. Text is marked as UTF-8, whatever `charset` is.
    pub column_type: ColumnType,
    pub charset: String,
    pub collation: String,
    /// Such as `decimal(10,2) unsigned`.
    pub declared: String,
    pub attributes: ColumnAttributes,
}

impl Catalog {
    pub async fn read(connection: &mut Connection, source: &DatabaseSource) -> Result<Self, CaptureError> {
        let mut query = CatalogQuery { databases: databases(connection, source), connection, tables: BTreeMap::new() };
        query.read_tables().await?;
        query.read_columns().await?;
        query.read_grants(source).await?;
        query.read_key_orders().await?;
        query.read_foreign_keys(source).await?;

        let mut catalog = Self::default();
        for (name, mut table) in query.tables.into_iter().filter(|(_, table)| !table.columns.is_empty()) {
            let columns = table.columns.iter().map(|column| column.name.clone()).collect();
            let key = table.key().map(|column| column.name.clone()).collect();
            catalog.outlines.push(TableOutline { name: name.clone(), columns, key });
            catalog.generated.insert(name.clone(), generated_columns::of_table(&table));

            match table.obstacle.take() {
                _ if !selects(source, connection, &name) => {}
                Some(obstacle) => drop(
                    catalog.unsupported.insert(name.clone(), format!("{name} is not captured, because {obstacle}")),
                ),
                None => drop(catalog.tables.insert(name, Arc::new(table))),
            }
        }
        Ok(catalog)
    }

    pub fn warnings(&self) -> Vec<String> {
        self.unsupported.values().cloned().collect()
    }

    pub fn unsupported(&self) -> impl Iterator<Item = (&TableName, &String)> {
        self.unsupported.iter()
    }

    pub fn is_unsupported(&self, name: &TableName) -> bool {
        self.unsupported.contains_key(name)
    }

    /// Checks that the options name what exists and can be captured.
    pub fn check_selection(&self, source: &DatabaseSource, is_new: bool) -> Result<(), CaptureError> {
        let named = source.tables.iter().filter_map(|selection| selection.name());
        let named = named.chain(source.outbox.iter().map(|outbox| outbox.table.clone()));
        for name in named.chain(source.mask.iter().map(|mask| mask.table.clone())) {
            if let Some(reason) = self.unsupported.get(&name) {
                return Err(CaptureError::new(reason));
            }
            if name.schema == "public" && !self.tables.contains_key(&name) {
                return Err(CaptureError::new(format!("the table {} is named without its database", name.table))
                    .remedy(format!("Write database.{}.", name.table)));
            }
        }

        check_selection(source, &self.outlines, is_new)?;
        if is_new && self.tables.is_empty() {
            return Err(CaptureError::new("the source finds no table that it can capture").remedy(
                "Check the database in the option connection, and that the user has SELECT on its InnoDB tables.",
            ));
        }
        self.check_captured(source)
    }

    pub fn unmasked_name_notices(&self, source: &DatabaseSource) -> Vec<String> {
        source.unmasked_name_notices(&self.outlines)
    }

    /// The tables as the *lineage* needs them, which records to which tables and columns each option applies after
    /// renames.
    pub fn facts(&self, source: &DatabaseSource, progress: &MySqlProgress) -> Vec<TableFacts> {
        let facts = |TableOutline { name, columns, key }: &TableOutline| {
            let column = |name: &String| ColumnFacts {
                name: name.clone(),
                is_key: key.contains(name),
                ..ColumnFacts::default()
            };
            TableFacts {
                id: 0,
                name: name.clone(),
                columns: columns.iter().map(column).collect(),
                generated: self.generated.get(name).cloned().unwrap_or_default(),
                parents: Vec::new(),
                is_selected: self.tables.contains_key(name) && source.takes(name),
                is_known: progress.tables.contains_key(name),
            }
        };
        self.outlines.iter().map(facts).collect()
    }

    /// The checks that must also hold after every change of a table or of the source.
    pub fn check_captured(&self, source: &DatabaseSource) -> Result<(), CaptureError> {
        if let Some(selection) = source.tables.iter().find(|selection| selection.filter.is_some()) {
            return Err(CaptureError::new(format!("{selection}: the binlog cannot be filtered by a condition"))
                .remedy("Capture the whole table, and put the condition into a view."));
        }
        Ok(())
    }
}

impl CatalogColumn {
    pub fn new(name: String, declared: String, charset: String) -> Self {
        let column_type = selected_type(&declared, &charset);
        let collation = String::new();
        let attributes = Default::default();
        Self { name, is_key: false, column_type, charset, collation, declared, attributes }
    }

    /// Whether the records have NULL instead of its zero dates.
    pub fn has_null_zero_dates(&self, source: &DatabaseSource) -> bool {
        source.has_null_zero_dates && self.column_type.has_date() && !self.is_key
    }

    fn can_be_null(&self, source: &DatabaseSource) -> bool {
        self.attributes.is_nullable || self.has_null_zero_dates(source)
    }

    /// PostgreSQL's type for the same values, if the SQL type does not determine it. MySQL does not pad a `char`.
    fn postgres_type(&self) -> Option<String> {
        let length = self.declared.strip_prefix("varchar(").or_else(|| self.declared.strip_prefix("char("))?;
        let length: u32 = length.strip_suffix(')')?.parse().ok()?;
        (length > 0).then(|| format!("character varying({length})"))
    }
}

impl CatalogTable {
    pub fn new(name: TableName) -> Self {
        Self {
            name,
            columns: Vec::new(),
            order: Vec::new(),
            rows_about: 0,
            has_only_column_grants: false,
            has_denied_key: false,
            foreign_keys: Vec::new(),
            obstacle: None,
        }
    }

    /// Whether the records have the real values of a column.
    pub fn is_published(&self, source: &DatabaseSource, column: &str) -> bool {
        self.format(source, None)
            .table
            .columns
            .iter()
            .any(|found| found.name == column && found.is_taken && !found.is_masked)
    }

    pub fn column(&self, name: &str) -> Option<&CatalogColumn> {
        self.columns.iter().find(|column| column.name == name)
    }

    /// The server's choice: the primary key, or else the first unique index whose columns are NOT NULL.
    pub fn key(&self) -> impl Iterator<Item = &CatalogColumn> {
        self.columns.iter().filter(|column| column.is_key)
    }

    pub fn format(&self, source: &DatabaseSource, numbers: Option<&NumberedColumns>) -> RowFormat {
        let columns =
            self.columns.iter().map(|column| (column.name.clone(), column.is_key, column.column_type.clone()));
        RowFormat::new(source, self.name.clone(), columns, numbers, &[])
    }

    /// Describes the captured columns, for the SQL table. `numbers` has the permanent numbers that the running source
    /// gives to columns. There are none until it has found the table.
    pub fn upstream(&self, source: &DatabaseSource, numbers: Option<&NumberedColumns>) -> UpstreamTable {
        let RowFormat { table, .. } = self.format(source, numbers);
        let taken = table.columns.into_iter().zip(&self.columns).filter(|(column, _)| column.is_taken);
        let columns = taken.map(|(column, listed)| SourceColumn {
            number: column.number,
            label_ranks: Default::default(),
            sql_type: if column.is_masked && column.shape == Shape::Text {
                "TEXT".to_owned()
            } else {
                listed.sql_type()
            },
            is_key: column.is_key,
            is_required: !listed.can_be_null(source) && !column.is_masked,
            upstream_type: listed.postgres_type().filter(|_| !column.is_masked),
            label_ids: Default::default(),
            collation: None,
            name: column.name,
        });

        let topic = table.topic.to_string();
        UpstreamTable {
            oid: table.oid,
            name: table.name,
            topic,
            columns: columns.collect(),
            numbering: table.upstream.numbering,
            missing_values: Vec::new(),
            is_ahead: numbers.is_none(),
            lacks_columns: numbers.is_some_and(|numbers| !numbers.are_all_defined()),
            warning: None,
            lacks_identity: false,
            default_collation: None,
        }
    }
}

/// Whether the options include a table. `*.*` means the database of the URL, or without one all user databases. A
/// renamed table stays included if the name under which it was selected (`selected_as`) matches.
pub(crate) fn selects(source: &DatabaseSource, connection: &Connection, name: &TableName) -> bool {
    let is_in_default = |name: &TableName| match &connection.database {
        Some(database) => *database == name.schema,
        None => !SYSTEM_DATABASES.contains(&name.schema.as_str()),
    };
    let is_matched = |name: &TableName| {
        source.tables.iter().any(|tables| tables.takes(name) && (tables.schema.is_some() || is_in_default(name)))
    };
    is_outbox(source, name)
        || source.names(name)
        || (source.selection(name).is_some() && (is_matched(name) || source.selected_as(name).is_some_and(is_matched)))
}

/// The end of a condition that is true for every database with a selected table.
fn databases(connection: &Connection, source: &DatabaseSource) -> String {
    let names = source.tables.iter().map(|tables| tables.schema.as_ref().or(connection.database.as_ref()));
    let names = names.chain(source.outbox.iter().map(|outbox| Some(&outbox.table.schema)));
    let names = names.chain(source.moved_selections().map(|(_, present)| Some(&present.schema)));

    match names.collect::<Option<BTreeSet<_>>>().filter(|names| !names.is_empty()) {
        Some(names) => {
            let literals: Vec<_> = names.iter().map(|name| format!("_utf8mb4 X'{}'", hex(name.as_bytes()))).collect();
            format!("IN ({})", literals.join(", "))
        }
        None => format!("NOT IN ('{}')", SYSTEM_DATABASES.join("', '")),
    }
}

/// Reads each table of `information_schema` separately, because MariaDB joins them very slowly.
struct CatalogQuery<'a> {
    connection: &'a mut Connection,
    databases: String,
    tables: BTreeMap<TableName, CatalogTable>,
}

impl CatalogQuery<'_> {
    async fn read_tables(&mut self) -> Result<(), CaptureError> {
        let query = format!(
            "SELECT TABLE_SCHEMA, TABLE_NAME, TABLE_TYPE, ENGINE, TABLE_ROWS FROM information_schema.TABLES
             WHERE TABLE_SCHEMA {} AND TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED')",
            self.databases
        );
        for [schema, table, kind, engine, rows] in self.connection.rows(&query).await? {
            let name = TableName { schema, table };
            let obstacle = match (kind.as_str(), engine.as_str()) {
                ("BASE TABLE", "InnoDB") => None,
                ("BASE TABLE", _) => {
                    Some(format!("it uses {engine}: ALTER TABLE {} ENGINE = InnoDB", quote_table(&name)))
                }
                _ => Some("it has system versioning".to_owned()),
            };

            let rows_about = rows.parse().unwrap_or_default();
            self.tables.insert(name.clone(), CatalogTable { rows_about, obstacle, ..CatalogTable::new(name) });
        }
        Ok(())
    }

    async fn read_columns(&mut self) -> Result<(), CaptureError> {
        let query = format!(
            "SELECT TABLE_SCHEMA, TABLE_NAME, COLUMN_NAME, COLUMN_KEY, COLUMN_TYPE, CHARACTER_SET_NAME, COLLATION_NAME,
                 IS_NULLABLE, EXTRA, GENERATION_EXPRESSION
             FROM information_schema.COLUMNS WHERE TABLE_SCHEMA {} AND PRIVILEGES LIKE '%select%'
             ORDER BY ORDINAL_POSITION",
            self.databases
        );
        for [schema, table, name, key, declared, charset, collation, more @ ..] in
            self.connection.rows::<10>(&query).await?
        {
            let Some(table) = self.tables.get_mut(&TableName { schema, table }) else { continue };
            if declared.ends_with("mariadb-5.3 */") {
                table.obstacle =
                    Some(format!("it stores times in an old format: ALTER TABLE {} FORCE", quote_table(&table.name)));
            }

            let [is_nullable, extra, generation] = more;
            let is_counted = extra.contains("auto_increment");
            let attributes = ColumnAttributes { is_nullable: is_nullable == "YES", is_counted, generation };
            let column = CatalogColumn::new(name, declared, charset);
            table.columns.push(CatalogColumn { is_key: key == "PRI", collation, attributes, ..column });
        }
        Ok(())
    }

    async fn read_grants(&mut self, source: &DatabaseSource) -> Result<(), CaptureError> {
        let mut granted = BTreeMap::<String, bool>::new();
        for (name, table) in self.tables.iter_mut().filter(|(_, table)| !table.columns.is_empty()) {
            let is_granted = match granted.get(&name.schema) {
                Some(is_granted) => *is_granted,
                None => self.connection.has_database_grant(&name.schema).await?,
            };
            granted.insert(name.schema.clone(), is_granted);
            if is_granted || !selects(source, self.connection, name) {
                continue;
            }

            table.has_only_column_grants = !self.connection.has_table_grant(name).await?;
            if table.has_only_column_grants
                && let Some(key) = self.connection.visible_primary_key(name).await?
            {
                table.has_denied_key = key.is_empty() || key.iter().any(|column| table.column(column).is_none());
            }
        }
        Ok(())
    }

    async fn read_key_orders(&mut self) -> Result<(), CaptureError> {
        /// A comparison with the text of a value does not follow the index.
        const UNORDERED: [&str; 5] = ["enum", "set", "bit", "float", "double"];

        let query = format!(
            "SELECT TABLE_SCHEMA, TABLE_NAME, COLUMN_NAME FROM information_schema.STATISTICS WHERE TABLE_SCHEMA {}
             AND INDEX_NAME = 'PRIMARY' AND SUB_PART IS NULL AND COLLATION = 'A' ORDER BY SEQ_IN_INDEX",
            self.databases
        );
        for [schema, table, name] in self.connection.rows(&query).await? {
            let Some(table) = self.tables.get_mut(&TableName { schema, table }) else { continue };
            let is_ordered = |column: &CatalogColumn| !UNORDERED.iter().any(|name| column.declared.starts_with(name));
            table.order.extend(table.columns.iter().position(|column| column.name == name && is_ordered(column)));
        }

        for table in self.tables.values_mut().filter(|table| table.order.len() != table.key().count()) {
            table.order.clear();
        }
        Ok(())
    }

    async fn read_foreign_keys(&mut self, source: &DatabaseSource) -> Result<(), CaptureError> {
        // MariaDB shows the actions in `information_schema` only to users who may write.
        let query = format!(
            "SELECT DISTINCT TABLE_SCHEMA, TABLE_NAME FROM information_schema.KEY_COLUMN_USAGE
             WHERE TABLE_SCHEMA {} AND REFERENCED_TABLE_NAME IS NOT NULL",
            self.databases
        );
        for [schema, table] in self.connection.rows(&query).await? {
            let table = self.tables.get_mut(&TableName { schema, table });
            let Some(table) = table.filter(|table| source.takes(&table.name)) else { continue };
            if table.has_only_column_grants {
                table.foreign_keys.push(ForeignKey::unknown(&table.name));
                continue;
            }

            let [_, definition] =
                self.connection.row(&format!("SHOW CREATE TABLE {}", quote_table(&table.name))).await?;
            table.foreign_keys = foreign_keys(&table.name, &definition);
        }
        Ok(())
    }
}

/// `declared` is for example `decimal(10,2) unsigned`.
fn selected_type(declared: &str, charset: &str) -> ColumnType {
    let mut words = declared.split(['(', ',', ')', ' ']);
    let name = words.next().unwrap_or_default();
    let mut number = || words.next().and_then(|word| word.parse::<u8>().ok()).unwrap_or_default();
    let integer = |bytes| ColumnType::Integer { bytes, is_unsigned: declared.contains("unsigned") };

    match name {
        "tinyint" => integer(1),
        "smallint" => integer(2),
        "mediumint" => integer(3),
        "int" => integer(4),
        "bigint" => integer(8),
        "year" => ColumnType::Year,
        "float" => ColumnType::Float,
        "double" => ColumnType::Double,
        "decimal" => ColumnType::Decimal { precision: number(), scale: number() },
        "bit" => ColumnType::Bit { bits: number().into() },
        "date" => ColumnType::Date,
        "time" => ColumnType::Time { digits: number() },
        "datetime" => ColumnType::Datetime { digits: number() },
        "timestamp" => ColumnType::Timestamp { digits: number() },
        "json" => ColumnType::Json,
        "uuid" => ColumnType::Uuid,
        "inet4" => ColumnType::Inet4,
        "inet6" => ColumnType::Inet6,
        _ => {
            let charset = if matches!(charset, "" | "binary") { Charset::Binary } else { Charset::Utf8 };
            ColumnType::String { prefix: 0, charset, is_compressed: false }
        }
    }
}
