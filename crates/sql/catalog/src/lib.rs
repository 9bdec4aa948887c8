//! The SQL catalog: the definitions of tables, views, functions, sources and sinks as typed values.
//! `docs/design/definitions.md` explains the design.
//!
//! The log stores each definition as text, and does not interpret it. A [`SqlCatalog`] has the definitions at one LSN, or
//! with the changes of an open transaction. Planning, rights, the system relations and the connectors all read it, and
//! none of them parses a stored text.
//!
//! Invariants: a catalog never changes after it is shared. Each version of a definition is parsed at most once, when it
//! is first needed, so a text that cannot be parsed affects only those who use it.
//!
//! Where to look:
//!
//! - All definitions and their dependencies: `catalog`. One definition: `item`.
//! - Materialized views with the option `refresh`: `scheduled`.
//! - What is stored besides a statement: `attributes`. Single properties are in `comments`, `indexes`, `members_option`,
//!   `policies`, `table_retain`, `table_history`, `kept_topics`, `skipped_records` and `conversion`.
//! - Whether a captured table can be read: `completeness`.
//! - What a materialized view reads, and so which changes affect it: `binding` and `input_topics`.
//! - Which views and sinks a topic reaches: `topic_readers`.
//! - Which columns a definition reads, and how it is shown after a migration: `bound_columns`.
//! - The functions that the defaults of a table call: `defaults`. The enums of captured databases: `enums`.
//! - The collation of the database from which a relation is computed: `default_collation`.
//! - The tables of a sink: `sink_tables`. The names in its options: `sink_options`.

mod attributes;
mod binding;
mod bound_columns;
mod catalog;
mod comments;
mod completeness;
mod conversion;
mod default_collation;
mod defaults;
mod dependencies;
mod enums;
mod indexes;
mod input_topics;
mod item;
mod kept_topics;
mod members_option;
mod policies;
mod scheduled;
mod sink_options;
mod sink_tables;
mod skipped_records;
mod table_history;
mod table_retain;
mod topic_readers;

pub use attributes::{stored_text, without_attributes};
pub use binding::{Binding, BoundInput, BoundType, Content, Origin, UNCOMMITTED};
pub use bound_columns::ReadColumn;
pub use catalog::{CatalogReader, SqlCatalog, has_keyed_table};
pub use comments::Commented;
pub use conversion::{conversion_change, conversion_completion, conversion_of};
pub use defaults::scope_of_defaults;
pub use indexes::{IndexDefinition, IndexKind, IndexPart, index_change, indexes_of};
pub use input_topics::InputTopics;
pub use item::{CatalogItem, query_of_sink, used_connection};
pub use members_option::{MEMBERS_OPTION, check_label, label_change, label_of_index};
pub use policies::{FORCED_ROW_SECURITY_KEY, ROW_SECURITY_KEY, has_forced_row_security, has_row_security};
pub use scheduled::{REFRESH_OPTION, RefreshStatus, ResultColumn, ResultTable, shown_kind};
pub use skipped_records::{ON_ERROR_OPTION, on_error_change, on_error_of, skip_change, skips_on_error};
pub use table_history::{BEFORE_CAPTURE_OPTION, HISTORY_OPTION, before_capture_change, history_change};
pub use table_retain::{retain_change, retain_of};
pub use topic_readers::ReadTopics;
