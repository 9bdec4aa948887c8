//! Changes the expressions of one node so that they use the variants that its inputs offer, and collects what they then
//! need from each input.
//!
//! A form is used only where it gives the same result. Views and uuids are compared with constants and with each other,
//! counted, and used as keys. Numbers are compared with constants, computed with, and added up.

use std::collections::HashMap;
use std::ops::Range;

use datafusion::arrow::array::AsArray;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{Column, Result, ScalarValue, internal_datafusion_err};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan, Operator, lit};
use daybook_function::{
    Form, KeyPath, NUMERIC_SUM, constant, distance_of_points, metric_of, numeric_operation, numeric_order,
    packed_numeric_call, searched_document,
};

use super::Wanted;
use super::variant::{Offer, Variant};
use crate::comparable_form;
use crate::physical::scans;
use crate::walk::origin::{origin, unaliased};
use crate::walk::plan::on_expr;

pub(super) struct Uses<'a> {
    inputs: Vec<&'a LogicalPlan>,
    /// The inputs in which names are looked up. The two sides of a semi join can have the same names.
    sides: Range<usize>,
    /// The position and the variant of each column that was named here.
    variants: HashMap<Column, (usize, Variant)>,
    wanted: Vec<Wanted>,
}

impl<'a> Uses<'a> {
    pub fn new(inputs: Vec<&'a LogicalPlan>) -> Self {
        Self { sides: 0..inputs.len(), wanted: vec![Wanted::new(); inputs.len()], variants: HashMap::new(), inputs }
    }

    pub fn only(&self, side: usize) -> Self {
        Self::new(vec![self.inputs[side]])
    }

    /// Calls `work` with the names of one input.
    pub fn on_side<T>(&mut self, side: usize, work: impl FnOnce(&mut Self) -> T) -> T {
        let all = std::mem::replace(&mut self.sides, side..side + 1);
        let result = work(self);
        self.sides = all;
        result
    }

    pub fn want(&mut self, side: usize, at: usize, variant: Variant) {
        self.wanted[side].insert((at, variant));
    }

    pub fn finish(self) -> Vec<Wanted> {
        self.wanted
    }

    pub fn offer(&self, column: &Column) -> Offer {
        self.find(column).map(|(side, at)| Offer::of(self.inputs[side], at)).unwrap_or_default()
    }

    /// The form in which `value` can be computed without a conversion.
    pub fn form_of(&self, value: &Expr) -> Option<Form> {
        match unaliased(value) {
            Expr::Column(column) => self.offer(column).form,
            Expr::ScalarFunction(call) if numeric_operation(call).is_some() => Some(Form::Number),
            other => self.path_of(other).map(|_| Form::View),
        }
    }

    /// Like [`Self::form_of`], for a form that has the equality and the order of the values.
    pub fn form_of_key(&self, value: &Expr) -> Option<Form> {
        self.form_of(value).filter(|form| form.is_key())
    }

    /// An expression for a variant of `value`, which that must offer. Pass it to [`Self::named`] or [`Self::noted`].
    pub fn variant_of(&mut self, value: &Expr, variant: &Variant) -> Result<Expr> {
        let changed = match unaliased(value) {
            _ if *variant == Variant::PLAIN => Some(value.clone()),
            Expr::Column(column) => self.column(column, variant.clone()),
            other => self.compact(other),
        };
        let changed = changed.ok_or_else(|| internal_datafusion_err!("{value} lacks the variant {variant:?}"))?;
        Ok(changed.transform_down(on_expr(&mut |part| Ok(Transformed::yes(self.replaced(part)))))?.data)
    }

    /// The same values, from the variants that are offered.
    pub fn changed(&mut self, value: Expr) -> Result<Expr> {
        let changed = self.variant_of(&value, &Variant::PLAIN)?;
        self.noted(changed)
    }

    /// Asks the inputs for the columns that `value` reads.
    pub fn noted(&mut self, value: Expr) -> Result<Expr> {
        for column in value.column_refs() {
            let found = self.variants.get(column).cloned().and_then(|(at, variant)| {
                let is_its_input = |side: &usize| {
                    let schema = self.inputs[*side].schema();
                    at < schema.fields().len() && variant.column(schema, at) == *column
                };
                Some((self.sides.clone().find(is_its_input)?, at, variant))
            });
            let found = found.or_else(|| self.find(column).map(|(side, at)| (side, at, Variant::PLAIN)));
            let (side, at, variant) = found.ok_or_else(|| internal_datafusion_err!("no input has {column}"))?;
            self.want(side, at, variant);
        }
        Ok(value)
    }

    /// Like [`Self::noted`], and gives the value this name.
    pub fn named(&mut self, value: Expr, name: Column) -> Result<Expr> {
        let value = self.noted(value)?;
        let has_name = value.qualified_name() == (name.relation.clone(), name.name.clone());
        Ok(if has_name { value } else { value.unalias().alias_qualified(name.relation, name.name) })
    }

    fn find(&self, column: &Column) -> Option<(usize, usize)> {
        self.sides.clone().find_map(|side| Some((side, self.inputs[side].schema().maybe_index_of_column(column)?)))
    }

    fn column(&mut self, plain: &Column, variant: Variant) -> Option<Expr> {
        let (side, at) = self.find(plain)?;
        let column = variant.column(self.inputs[side].schema(), at);
        self.variants.insert(column.clone(), (at, variant));
        Some(Expr::Column(column))
    }

    fn path_of<'v>(&self, value: &'v Expr) -> Option<(&'v Column, KeyPath)> {
        KeyPath::of(value).filter(|(column, _)| self.offer(column).has_paths)
    }

    /// `value` in its [`Self::form_of`].
    fn compact(&mut self, value: &Expr) -> Option<Expr> {
        match unaliased(value) {
            Expr::Column(column) => self.column(column, Variant::in_form(Some(self.offer(column).form?))),
            Expr::ScalarFunction(call) if let Some(name) = numeric_operation(call) => {
                Some(packed_numeric_call(name, call.args.clone()))
            }
            other => {
                let (column, path) = self.path_of(other)?;
                self.column(column, Variant::at_path(path, Some(Form::View)))
            }
        }
    }

    /// Replaces `value` by its compact form, if it has one that `is_usable`.
    fn use_form(&mut self, value: &mut Expr, is_usable: impl Fn(Form) -> bool) {
        if self.form_of(value).is_some_and(is_usable)
            && let Some(compact) = self.compact(value)
        {
            *value = compact;
        }
    }

    /// Replaces the operand of an arithmetic function, which accepts both forms of a `numeric`.
    fn use_number(&mut self, value: &mut Expr) {
        let Expr::Case(case) = value else { return self.use_form(value, |form| form == Form::Number) };
        let results = case.when_then_expr.iter_mut().map(|(_, then)| &mut **then).chain(case.else_expr.as_deref_mut());
        let results = Vec::from_iter(results);

        let number_of = |result: &Expr| match result {
            Expr::Literal(constant, _) => Form::Number.constant(constant).map(lit),
            _ => None,
        };
        if results.iter().all(|result| number_of(result).is_some() || self.form_of(result) == Some(Form::Number)) {
            for result in results {
                match number_of(result) {
                    Some(constant) => *result = constant,
                    None => self.use_number(result),
                }
            }
        }
    }

    /// Replaces all `operands` of a comparison, or none.
    fn compare(&mut self, operands: Vec<&mut Expr>) {
        let Some(form) = operands.iter().find_map(|operand| self.form_of_key(operand)) else { return };
        let compact = operands.iter().map(|operand| match &**operand {
            Expr::Literal(constant, _) => form.constant(constant).map(lit),
            other => self.form_of(other).filter(|own| *own == form).and_then(|_| self.compact(other)),
        });
        if let Some(compact) = compact.collect::<Option<Vec<_>>>() {
            operands.into_iter().zip(compact).for_each(|(operand, compact)| *operand = compact);
        }
    }

    /// Replaces `sort_key(number) < key` by a comparison that needs no keys.
    fn compare_number(&mut self, left: &mut Expr, right: &mut Expr) {
        if let (Expr::ScalarFunction(call), Expr::Literal(ScalarValue::Binary(Some(key)), _)) = (&*left, &*right)
            && let ("sort_key" | "comparison_key", [number]) = (call.name(), &call.args[..])
            && self.form_of(number) == Some(Form::Number)
            && let Some(packed) = self.compact(number)
        {
            *left = numeric_order(packed, key.clone());
            *right = lit(0_i8);
        }
    }

    /// Replaces the document of a match or a rank by the lexemes that the index of its scan has found.
    fn use_index(&mut self, call: &mut ScalarFunction) -> Option<()> {
        let (document, query) = searched_document(call)?;
        let mut scan = None;
        let mut first = None;
        let over_scan = call.args[document].clone().transform_up(on_expr(&mut |part| {
            let Expr::Column(column) = part else { return Ok(Transformed::no(part)) };
            let found = self.find(&column).map(|(side, at)| origin(self.inputs[side], at));
            let found = found.filter(|(node, _)| std::ptr::eq(*scan.get_or_insert(*node), *node));
            let (node, at) = found.ok_or_else(|| internal_datafusion_err!("the columns have several origins"))?;
            first.get_or_insert(column);
            Ok(Transformed::yes(Expr::Column(Column::new_unqualified(node.schema().field(at).name()))))
        }));

        let LogicalPlan::TableScan(scan) = scan? else { return None };
        let offered = Some(scans::searched_values(scan)).filter(|offered| !offered.is_empty())?;
        let wanted = comparable_form(over_scan.ok()?.data, scan.projected_schema.as_arrow());
        let query = constant(&call.args[query])?;
        let query = query.as_string_opt::<i32>()?.iter().next()??;
        let number = offered.iter().position(|own| own.document == wanted && own.query == query)?;
        call.args[document] = self.column(&first?, Variant::of_search(number))?;
        Some(())
    }

    /// Changes one node of an expression. Its operands follow.
    fn replaced(&mut self, mut value: Expr) -> Expr {
        use Operator::{Eq, Gt, GtEq, IsDistinctFrom, IsNotDistinctFrom, Lt, LtEq, NotEq};
        if let Some((column, path)) = self.path_of(&value) {
            return self.column(column, Variant::at_path(path, None)).unwrap_or(value);
        }

        match &mut value {
            Expr::BinaryExpr(BinaryExpr {
                left,
                op: Eq | NotEq | Lt | LtEq | Gt | GtEq | IsDistinctFrom | IsNotDistinctFrom,
                right,
            }) => {
                self.compare_number(left, right);
                self.compare(vec![left, right]);
            }
            Expr::InList(test) => self.compare([&mut *test.expr].into_iter().chain(&mut test.list).collect()),
            Expr::IsNull(operand) | Expr::IsNotNull(operand) => self.use_form(operand, |_| true),
            Expr::ScalarFunction(call) if numeric_operation(call).is_some() => {
                call.args.iter_mut().for_each(|operand| self.use_number(operand));
            }
            Expr::ScalarFunction(call) if metric_of(call).is_some() => {
                if call.args.iter().any(|operand| self.form_of(operand) == Some(Form::Point)) {
                    call.args.iter_mut().for_each(|operand| self.use_form(operand, |form| form == Form::Point));
                    return distance_of_points(call.clone());
                }
            }
            Expr::ScalarFunction(call) if call.name() == "number_cast" => {
                if let [operand, Expr::Literal(to, _)] = &mut call.args[..]
                    && matches!(
                        to.data_type(),
                        DataType::Float64 | DataType::Int32 | DataType::Int64 | DataType::Decimal128(..)
                    )
                {
                    self.use_number(operand);
                }
            }
            Expr::ScalarFunction(call) => _ = self.use_index(call),
            Expr::AggregateFunction(call) => match &mut call.params.args[..] {
                [operand] if call.func == *NUMERIC_SUM => self.use_number(operand),
                [operand] if call.func.name() == "count" => {
                    let is_distinct = call.params.distinct;
                    self.use_form(operand, |form| !is_distinct || form.is_key());
                }
                _ => {}
            },
            Expr::WindowFunction(call) => {
                // Its sort must not have both forms of a column.
                let order = &call.params.order_by;
                for key in call.params.partition_by.iter_mut().filter(|key| order.iter().all(|own| own.expr != **key)) {
                    self.use_form(key, Form::is_key);
                }
            }
            _ => {}
        }
        value
    }
}
