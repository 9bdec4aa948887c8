//! Formats the rows of a query result for `daybook sql`, as psql does: in aligned columns below a header, or
//! *expanded*, with one line for each column.

/// Types that are right-aligned: numbers. Dates have equal lengths anyway.
const RIGHT_OIDS: [u32; 8] = [20, 21, 23, 26, 700, 701, 790, 1700];

#[derive(Clone, Debug)]
pub struct Columns {
    names: Vec<String>,
    is_right: Vec<bool>,
}

impl Columns {
    pub fn new(fields: &[(String, u32)]) -> Self {
        Self {
            names: fields.iter().map(|(name, _)| name.clone()).collect(),
            is_right: fields.iter().map(|(_, oid)| RIGHT_OIDS.contains(oid)).collect(),
        }
    }

    /// Column widths that fit the contents, with a minimum of `least`.
    pub fn widths(&self, rows: &[Vec<Option<String>>], least: usize) -> Vec<usize> {
        let cell_width = |row: &Vec<Option<String>>, at: usize| {
            row.get(at).and_then(Option::as_ref).map_or(0, |cell| cell.split('\n').map(width).max().unwrap_or(0))
        };
        let widest = |at: usize| rows.iter().map(|row| cell_width(row, at)).max().unwrap_or(0);
        self.names.iter().enumerate().map(|(at, name)| width(name).max(widest(at)).max(least)).collect()
    }

    pub fn head(&self, widths: &[usize]) -> String {
        let names = self.names.iter().zip(widths).map(|(name, wide)| {
            let left = (wide - width(name).min(*wide)) / 2;
            format!(" {}{}{} ", " ".repeat(left), name, " ".repeat(wide.saturating_sub(width(name) + left)))
        });
        let names = names.collect::<Vec<_>>().join("|");
        let rule = widths.iter().map(|wide| "-".repeat(wide + 2)).collect::<Vec<_>>().join("+");
        format!("{names}\n{rule}\n")
    }

    /// In a multi-line cell, every line but the last ends with `+`.
    pub fn row(&self, cells: &[Option<String>], widths: &[usize]) -> String {
        let lines: Vec<Vec<&str>> =
            cells.iter().map(|cell| cell.as_deref().unwrap_or_default().split('\n').collect()).collect();
        let height = lines.iter().map(Vec::len).max().unwrap_or(0);
        let mut out = String::new();
        for line in 0..height {
            let mut parts = Vec::with_capacity(cells.len());
            for (at, cell) in lines.iter().enumerate() {
                let text = cell.get(line).copied().unwrap_or_default();
                let blank = " ".repeat(widths[at].saturating_sub(width(text)));
                let more = if line + 1 < cell.len() { '+' } else { ' ' };
                parts.push(if self.is_right[at] {
                    format!(" {blank}{text}{more}")
                } else {
                    format!(" {text}{blank}{more}")
                });
            }
            out.push_str(parts.join("|").trim_end());
            out.push('\n');
        }
        out
    }

    /// One line per column.
    pub fn expanded(&self, cells: &[Option<String>], number: usize) -> String {
        let wide = self.names.iter().map(|name| width(name)).max().unwrap_or(0);
        let mut out = format!("-[ RECORD {number} ]{}\n", "-".repeat(wide.saturating_sub(10)));
        for (name, cell) in self.names.iter().zip(cells) {
            let text = cell.as_deref().unwrap_or_default();
            out.push_str(format!("{name}{} | {text}", " ".repeat(wide - width(name))).trim_end());
            out.push('\n');
        }
        out
    }

    pub fn names(&self) -> &[String] {
        &self.names
    }
}

fn width(text: &str) -> usize {
    text.chars().count()
}

#[cfg(test)]
mod tests;
