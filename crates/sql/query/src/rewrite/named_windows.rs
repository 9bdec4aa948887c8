//! Replaces each reference to a named window by its definition. With `WINDOW w AS (PARTITION BY k)`,
//! `OVER (w ROWS 1 PRECEDING)` becomes `OVER (PARTITION BY k ROWS 1 PRECEDING)`. DataFusion's planner would ignore the
//! name there, and compute over all rows.

use std::collections::HashMap;

use datafusion::sql::sqlparser::ast::{
    Expr, Ident, NamedWindowDefinition, NamedWindowExpr, OrderByExpr, Select, WindowSpec, WindowType,
};
use daybook_text::sqlstate;

use super::result_names::folded;
use crate::SqlError;
use crate::walk::ast::visit_own_expressions;

type Windows = HashMap<String, WindowSpec>;

pub(super) fn inline(select: &mut Select, order: &mut [OrderByExpr]) -> Result<(), SqlError> {
    let mut windows = Windows::new();
    for NamedWindowDefinition(name, definition) in std::mem::take(&mut select.named_window) {
        let mut window = match definition {
            NamedWindowExpr::NamedWindow(other) => find(&windows, &other)?.clone(),
            NamedWindowExpr::WindowSpec(window) => window,
        };
        inherit(&mut window, &windows)?;
        if windows.insert(folded(&name), window).is_some() {
            return Err(SqlError::new(
                sqlstate::WINDOWING_ERROR,
                format!("window \"{}\" is already defined", name.value),
            ));
        }
    }
    let mut replace = |expr: &mut Expr| {
        let Expr::Function(function) = expr else { return Ok(()) };
        match &mut function.over {
            Some(WindowType::NamedWindow(name)) => {
                function.over = Some(WindowType::WindowSpec(find(&windows, name)?.clone()))
            }
            Some(WindowType::WindowSpec(window)) => inherit(window, &windows)?,
            None => {}
        }
        Ok(())
    };
    visit_own_expressions(&mut select.projection, &mut replace)?;
    visit_own_expressions(&mut select.distinct, &mut replace)?;
    order.iter_mut().try_for_each(|key| visit_own_expressions(key, &mut replace))
}

fn inherit(window: &mut WindowSpec, windows: &Windows) -> Result<(), SqlError> {
    let Some(name) = window.window_name.take() else { return Ok(()) };
    let base = find(windows, &name)?;
    let has_two_orders = !window.order_by.is_empty() && !base.order_by.is_empty();
    if has_two_orders || !window.partition_by.is_empty() || base.window_frame.is_some() {
        let message = format!("cannot override the PARTITION BY, ORDER BY or frame of window \"{}\"", name.value);
        return Err(SqlError::new(sqlstate::WINDOWING_ERROR, message)
            .with_hint("write OVER without parentheses, or define another window"));
    }
    window.partition_by.clone_from(&base.partition_by);
    window.order_by.extend_from_slice(&base.order_by);
    Ok(())
}

fn find<'w>(windows: &'w Windows, name: &Ident) -> Result<&'w WindowSpec, SqlError> {
    windows
        .get(&folded(name))
        .ok_or_else(|| SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("window \"{}\" does not exist", name.value)))
}
