//! The *variants* of a column that a scan can return, their names in a plan, and which of them a node offers.

use std::sync::{Arc, OnceLock};

use datafusion::arrow::array::{Array, ArrayRef};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::{Column, DFSchema, Result, internal_err};
use datafusion::logical_expr::{Expr, LogicalPlan};
use daybook_function::{Form, KeyPath, jsonb_field};

use super::uses::Uses;
use crate::physical::scans;
use crate::walk::origin::{passed_column, unaliased};

/// Separates the name of a column from that of its variant.
pub(super) const MARK: char = '·';

/// A value that follows from one column, and whose computation cannot fail.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Variant {
    /// Applied first.
    pub path: Option<KeyPath>,
    pub form: Option<Form>,
    /// If set, the value is this one of the [`SearchedValues`], and the column is only one of those that it uses.
    pub searched: Option<usize>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanValue {
    pub column: usize,
    pub variant: Variant,
}

/// A scan that can return variants accepts this in `ExecutionPlan::with_new_state`, and then returns these values.
#[derive(Debug, Default)]
pub struct ScanValues {
    /// Each `column` is a position in the present output of the scan.
    pub values: Vec<ScanValue>,
    /// Whether the query needs only the number of rows, and the minimum and maximum of each column. The scan may then
    /// return any rows that have the same.
    pub only_extremes: bool,
}

/// A scan fills this in `ExecutionPlan::with_new_state`.
#[derive(Default)]
pub struct SearchedValues(pub OnceLock<Vec<SearchedValue>>);

/// A `tsvector` that a scan can return from an index. It can lack the lexemes that `query` does not have.
#[derive(Clone, Debug)]
pub struct SearchedValue {
    /// Over the columns of the scan, after [`crate::comparable_form`].
    pub document: Expr,
    pub query: String,
}

/// The variants that a node can return of one of its columns.
#[derive(Clone, Copy, Default)]
pub(super) struct Offer {
    pub form: Option<Form>,
    pub has_paths: bool,
}

impl ScanValue {
    pub fn plain(column: usize) -> Self {
        Self { column, variant: Variant::PLAIN }
    }
}

impl Variant {
    pub const PLAIN: Self = Self::in_form(None);

    pub const fn in_form(form: Option<Form>) -> Self {
        Self { path: None, form, searched: None }
    }

    pub fn of_search(number: usize) -> Self {
        Self { searched: Some(number), ..Self::PLAIN }
    }

    pub(super) fn at_path(path: KeyPath, form: Option<Form>) -> Self {
        Self { path: Some(path), ..Self::in_form(form) }
    }

    /// The field of this variant of the column `plain`.
    pub fn field(&self, plain: &FieldRef) -> FieldRef {
        let name = self.name(plain.name());
        match (&self.path, self.form) {
            _ if self.searched.is_some() => Arc::new(Field::new(name, DataType::Utf8, true)),
            (None, None) => Arc::clone(plain),
            (_, Some(form)) => Arc::new(Field::new(name, form.data_type(), self.path.is_some() || plain.is_nullable())),
            (Some(path), None) if path.is_text => Arc::new(Field::new(name, plain.data_type().clone(), true)),
            (Some(_), None) => Arc::new(jsonb_field(&name)),
        }
    }

    /// The type from which it is computed. `None` if it is the column itself.
    pub fn plain_type(&self) -> Option<DataType> {
        self.path.as_ref().map(|_| DataType::Utf8).or(self.form.map(Form::plain_type))
    }

    /// This variant of each of the values of a column.
    pub fn of(&self, plain: &ArrayRef) -> Result<ArrayRef> {
        let values = self.path.as_ref().map_or_else(|| Ok(Arc::clone(plain)), |path| path.values(plain))?;
        let Some(form) = self.form else { return Ok(values) };
        let packed = form.pack(&values)?;
        if packed.null_count() > values.null_count() {
            return internal_err!("a column of the type {form} has a value of another type");
        }
        Ok(packed)
    }

    /// Its name for the column `at` of `schema`.
    pub(super) fn column(&self, schema: &DFSchema, at: usize) -> Column {
        let (relation, field) = schema.qualified_field(at);
        Column::new(relation.cloned(), self.name(field.name()))
    }

    fn name(&self, column: &str) -> String {
        let path = self.path.as_ref().map(|path| format!("{MARK}{path}")).unwrap_or_default();
        let form = self.form.map(|form| format!("{MARK}{form}")).unwrap_or_default();
        let searched = self.searched.map(|number| format!("{MARK}search{number}")).unwrap_or_default();
        format!("{column}{path}{form}{searched}")
    }
}

impl Offer {
    pub fn of(plan: &LogicalPlan, at: usize) -> Self {
        match plan {
            LogicalPlan::TableScan(scan) if scans::has_variants(scan) => {
                let form = Form::of_field(scan.projected_schema.field(at));
                Self { form, has_paths: form == Some(Form::View) }
            }
            LogicalPlan::Projection(projection) => {
                let uses = Uses::new(vec![&projection.input]);
                match unaliased(&projection.expr[at]) {
                    Expr::Column(column) => uses.offer(column),
                    // The value could be computed in two forms.
                    value if value.is_volatile() => Self::default(),
                    value => Self { form: uses.form_of(value), has_paths: false },
                }
            }
            LogicalPlan::Aggregate(aggregate) if !matches!(aggregate.group_expr[..], [Expr::GroupingSet(_)]) => {
                let uses = Uses::new(vec![&aggregate.input]);
                Self { form: aggregate.group_expr.get(at).and_then(|key| uses.form_of_key(key)), has_paths: false }
            }
            _ => passed_column(plan, at).map(|(side, at)| Self::of(plan.inputs()[side], at)).unwrap_or_default(),
        }
    }
}
