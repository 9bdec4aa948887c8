//! Builds and checks the names of the tables, paths and topics that a sink writes.
//!
//! An administrator can limit a *connection*, which is a stored address with credentials that sinks use, to certain
//! targets, such as `reports.*`. Each kind of sink uses these functions to say what it writes, and the runtime compares
//! that with the list. A system can accept several spellings of one name, such as a path with `..`. Only the spellings
//! whose meaning is certain are accepted here.
//!
//! For a sink with several tables, [`fill_template`] derives the name of each target from an option such as
//! `shop-{table}`.

use crate::sink::{SinkTableName, TargetError, TargetOptions};

/// Where PostgreSQL and ClickHouse have the positions of all sinks of a schema.
const POSITIONS_TABLE: &str = "daybook_sinks";
/// PostgreSQL truncates longer names.
const IDENTIFIER_BYTES_MAX: usize = 63;

/// `SCHEMA.TABLE` for the option `table` of PostgreSQL. Names without quotes are changed to lower case, as it does.
pub fn postgres_table(table: &str) -> Result<String, TargetError> {
    let identifier = |text: &str| {
        let is_word = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        let name = match text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
            Some(quoted) => (!quoted.contains('"')).then(|| quoted.to_owned()),
            None => is_word.then(|| text.to_ascii_lowercase()),
        };
        name.filter(|name| name.len() <= IDENTIFIER_BYTES_MAX)
    };

    let parts = table.split_once('.').and_then(|(schema, name)| identifier(schema).zip(identifier(name)));
    let (schema, name) = parts.ok_or_else(|| {
        TargetError::invalid("with a connection, the option table must have the form SCHEMA.TABLE, as in public.totals")
    })?;
    qualified_table(&schema, &name)
}

/// `SCHEMA.TABLE` for names that are used as they are.
pub fn qualified_table(schema: &str, table: &str) -> Result<String, TargetError> {
    if [schema, table]
        .iter()
        .any(|name| name.is_empty() || name.contains(['.', '\\']) || name.contains(char::is_control))
    {
        return Err(TargetError::invalid(
            "with a connection, the names of a table and its schema must not be empty, or contain a period or a backslash",
        ));
    }
    if table == POSITIONS_TABLE {
        return Err(TargetError::Invalid(format!(
            "{POSITIONS_TABLE} stores the positions of sinks; choose another table"
        )));
    }
    Ok(format!("{schema}.{table}"))
}

/// All files below the directory or URL in the option `option`.
pub fn files_below(option: &str, url: &str) -> Result<String, TargetError> {
    let url = url.trim_end_matches('/');
    let schemes = ["s3://", "gs://", "az://", "file://", "file:"];
    let path = match url.strip_prefix("abfss://") {
        Some(container_and_rest) => &container_and_rest.replacen('@', "/", 1),
        None => schemes.iter().find_map(|scheme| url.strip_prefix(scheme)).unwrap_or(url),
    };
    check_path(option, path.strip_prefix('/').unwrap_or(path))?;
    Ok(format!("{url}/*"))
}

/// Fails unless `path` is relative, and no server or file system can understand it as a path to somewhere else.
pub fn check_path(option: &str, path: &str) -> Result<(), TargetError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.=".contains(&byte);
    let is_plain = |part: &str| part.bytes().all(is_allowed) && part.bytes().any(|byte| byte != b'.');
    if path.split('/').all(is_plain) {
        return Ok(());
    }
    Err(TargetError::Invalid(format!(
        "the option {option} must consist of names with / between them; a name has ASCII letters, digits, -, _, = \
         and periods, but not only periods"
    )))
}

/// Sets `option` for one table of a sink with several. In its value, or else in `default`, it replaces `{table}` and
/// `{schema}`. An empty `default` makes the option required.
pub fn fill_template(
    options: &mut TargetOptions,
    option: &str,
    default: &str,
    name: &SinkTableName,
) -> Result<(), TargetError> {
    let template = options.get(option).unwrap_or(default);
    if !template.contains("{table}") {
        let example = if default.contains("{table}") { default } else { "…{table}" };
        return Err(TargetError::Invalid(format!(
            "the sink has several tables, so the option {option} must contain {{table}}, as in {option} = '{example}'"
        )));
    }

    let schema = plain_name(&name.schema);
    let parts = Vec::from_iter(template.split("{table}").map(|part| part.replace("{schema}", &schema)));
    options.0.insert(option.to_owned(), parts.join(&plain_name(&name.table)));
    Ok(())
}

/// Whether [`fill_template`] can put this byte into a template. No system takes such a byte for a separator or a pattern.
pub fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

fn plain_name(name: &str) -> String {
    let plain = |byte| if is_name_byte(byte) { char::from(byte).to_string() } else { format!("_{byte:02x}") };
    name.bytes().map(plain).collect()
}

#[cfg(test)]
mod tests;
