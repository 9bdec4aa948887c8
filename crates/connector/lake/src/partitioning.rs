//! Divides the rows of a sink into partitions by time, as the option `partition_by` asks.
//!
//! With `day(created)`, for example, a sink `INTO FILES` writes each day in UTC to its own directory, so that readers
//! can skip the others. Years, months and hours work in the same way. The Iceberg sink has more transforms, and shares
//! the parsing and the periods.

use std::collections::BTreeMap;

use arrow::array::RecordBatch;
use arrow::datatypes::{DataType, Field};
use daybook_connector_api::sink::{TargetError, TargetSpec};
use daybook_types::calendar::{HOUR_MICROS, civil};
use daybook_value::Cells;
use daybook_value::files::STORED_DAYS;

use super::Result;

/// The number of periods since 1970, as in Iceberg's transforms. `None` for rows without a time or without partitions.
pub(crate) type Partition = Option<i32>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Partitioning {
    pub period: Period,
    pub column: String,
    /// The name of the column in the option. Directories keep it after a rename, because readers need one name in all.
    pub written: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Period {
    Year,
    Month,
    Day,
    Hour,
}

impl Partitioning {
    pub(crate) fn of_option(spec: &TargetSpec) -> Result<Option<Self>> {
        let Some(text) = spec.options.get("partition_by") else { return Ok(None) };
        let invalid = || {
            TargetError::Invalid(format!(
                "partition_by = '{text}' is invalid; use year(c), month(c) or day(c) with a date or timestamp column c, \
                 or hour(c) with a timestamp column"
            ))
        };

        let (period, column) = split_call(text).filter(|(_, column)| !column.contains("),")).ok_or_else(invalid)?;
        let period = Period::named(period).ok_or_else(invalid)?;
        match find_column(spec, column)? {
            Some(field) if !period.accepts(field.data_type()) => Err(invalid()),
            field => Ok(field.map(|field| Self {
                period,
                column: field.name().clone(),
                written: unquoted(column).to_owned(),
            })),
        }
    }

    /// Valid as a name in a path.
    fn name(&self) -> String {
        let column = self.written.replace(|character: char| !character.is_ascii_alphanumeric(), "_");
        // Readers ignore directories whose names begin with an underscore.
        let name = format!("{column}_{}", self.period.name());
        name.trim_start_matches(|character: char| !character.is_ascii_alphabetic()).to_owned()
    }

    /// In the notation of Hive, which most readers turn into a column.
    pub(crate) fn directory(&self, partition: Partition) -> String {
        let date = |days| {
            let (year, month, day) = civil(days);
            format!("{year:04}-{month:02}-{day:02}")
        };
        let value = partition.map(i64::from).map(|number| match self.period {
            Period::Year => format!("{:04}", 1970 + number),
            Period::Month => format!("{:04}-{:02}", 1970 + number.div_euclid(12), number.rem_euclid(12) + 1),
            Period::Day => date(number),
            Period::Hour => format!("{}-{:02}", date(number.div_euclid(24)), number.rem_euclid(24)),
        });
        format!("{}={}", self.name(), value.as_deref().unwrap_or("__HIVE_DEFAULT_PARTITION__"))
    }
}

impl Period {
    pub(crate) fn named(name: &str) -> Option<Self> {
        [Self::Year, Self::Month, Self::Day, Self::Hour]
            .into_iter()
            .find(|period| name.eq_ignore_ascii_case(period.name()))
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Year => "year",
            Self::Month => "month",
            Self::Day => "day",
            Self::Hour => "hour",
        }
    }

    pub(crate) fn accepts(self, data_type: &DataType) -> bool {
        matches!(data_type, DataType::Timestamp(..)) || (*data_type == DataType::Date32 && self != Self::Hour)
    }

    pub(crate) fn of(self, times: &Cells, row: usize) -> Partition {
        let hours = match times {
            _ if times.is_null(row) => return None,
            Cells::Date(days) => i64::from(days.value(row)) * 24,
            Cells::Timestamp(micros) | Cells::TimestampTz(micros) => micros.value(row).div_euclid(HOUR_MICROS),
            _ => return None,
        };
        let days = Some(hours.div_euclid(24)).filter(|days| STORED_DAYS.contains(days))?;

        let (year, month, _) = civil(days);
        let number = match self {
            Self::Year => year - 1970,
            Self::Month => (year - 1970) * 12 + month - 1,
            Self::Day => days,
            Self::Hour => hours,
        };
        number.try_into().ok()
    }
}

/// Warns of the columns in `partition_by` that no table of the sink has. That is no error, because tables can be added later.
pub(crate) fn notices(specs: &[TargetSpec]) -> Vec<String> {
    let text = specs.first().and_then(|spec| spec.options.get("partition_by"));
    let arguments = text.into_iter().flat_map(items).map(|item| split_call(item).map_or(item, |(_, inner)| inner));
    let columns = arguments.filter_map(|arguments| arguments.rsplit(',').next()).map(str::trim_ascii);

    let unknown = columns.filter(|column| specs.iter().all(|spec| matches!(find_column(spec, column), Ok(None))));
    let notice = |column| format!("no table of the sink has the column {column} of partition_by; check its spelling");
    unknown.map(notice).collect()
}

/// Splits at the commas outside parentheses.
pub(crate) fn items(text: &str) -> impl Iterator<Item = &str> {
    let mut is_inside = false;
    text.split(move |character: char| {
        if matches!(character, '(' | ')') {
            is_inside = character == '(';
        }
        character == ',' && !is_inside
    })
}

/// The name and the arguments in `name(arguments)`.
pub(crate) fn split_call(text: &str) -> Option<(&str, &str)> {
    let (name, arguments) = text.trim_ascii().strip_suffix(')')?.split_once('(')?;
    Some((name.trim_ascii(), arguments))
}

/// The column that `partition_by` names, also after it was renamed. The tables of a sink with several share the option, so
/// for one of them that lacks the column, the result is `None`.
pub(crate) fn find_column<'a>(spec: &'a TargetSpec, written: &str) -> Result<Option<&'a Field>> {
    let name = unquoted(written);
    let present = spec.table.partition_columns.get(name).map_or(Some(name), Option::as_deref);
    let index = present.and_then(|present| spec.schema.index_of(present).ok());

    if index.is_none() && spec.table.name.is_none() {
        return Err(TargetError::Invalid(format!("partition_by names the column {name}, which does not exist")));
    }
    Ok(index.map(|index| spec.schema.field(index)))
}

fn unquoted(name: &str) -> &str {
    name.trim_ascii().trim_matches('"')
}

/// The indexes of the wanted rows in each partition.
pub(crate) fn split(
    partitioning: Option<&Partitioning>,
    rows: &RecordBatch,
    is_wanted: impl Fn(usize) -> bool,
) -> Result<BTreeMap<Partition, Vec<usize>>> {
    let column = partitioning.and_then(|by| rows.schema_ref().column_with_name(&by.column));
    let times = column.map_or(Ok(Cells::Null), |(at, field)| Cells::of(field, rows.column(at)));
    let times = times.map_err(TargetError::invalid)?;

    let mut partitions = BTreeMap::<_, Vec<_>>::new();
    for row in (0..rows.num_rows()).filter(|&row| is_wanted(row)) {
        partitions.entry(partitioning.and_then(|by| by.period.of(&times, row))).or_default().push(row);
    }
    Ok(partitions)
}
