//! The option `partition_by`: assigns rows to years, months, days or hours in UTC.

use std::collections::BTreeMap;

use arrow::array::RecordBatch;
use arrow::datatypes::{DataType, Schema};
use daybook_sink_target::{TargetError, TargetSpec};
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
        Self::parse(text, &spec.schema).map(Some).ok_or_else(|| {
            TargetError::Invalid(format!(
                "partition_by = '{text}' is invalid; use year(c), month(c) or day(c) with a date or timestamp column c, \
                 or hour(c) with a timestamp column"
            ))
        })
    }

    fn parse(text: &str, schema: &Schema) -> Option<Self> {
        let (period, column) = text.trim_ascii().strip_suffix(')')?.split_once('(')?;
        let (period, column) = (Period::named(period.trim_ascii())?, column.trim_ascii().trim_matches('"').to_owned());

        match schema.field_with_name(&column).ok()?.data_type() {
            DataType::Timestamp(..) => Some(Self { period, column }),
            DataType::Date32 if period != Period::Hour => Some(Self { period, column }),
            _ => None,
        }
    }

    /// Valid as a name in Avro and in a path.
    pub(crate) fn name(&self) -> String {
        let column = self.column.replace(|character: char| !character.is_ascii_alphanumeric(), "_");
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

    fn of(self, times: &Cells, row: usize) -> Partition {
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
