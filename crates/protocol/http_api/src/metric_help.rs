//! Adds the `# HELP` lines, which describe each metric, to the output of `/metrics`.
//!
//! The texts are taken from the table in the reference page about metrics, so each is written only once.
//! `cargo xtask tidy` checks that this table is complete.

const REFERENCE: &str = include_str!("../../../../docs/reference/metrics.md");

/// Inserts a HELP line before each TYPE line of a text in the Prometheus format.
pub(crate) fn add(metrics: &str) -> String {
    let mut out = String::with_capacity(metrics.len() + REFERENCE.len());
    for line in metrics.split_inclusive('\n') {
        if let Some((name, _)) = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' '))
            && let Some(help) = help(name)
        {
            out.extend(["# HELP ", name, " ", &help, "\n"]);
        }
        out.push_str(line);
    }
    out
}

fn help(name: &str) -> Option<String> {
    REFERENCE.lines().find_map(|row| {
        let rest = row.strip_prefix("| `")?.strip_prefix(name)?.strip_prefix(['`', '{'])?;
        Some(rest.split('|').nth(1)?.trim().replace(['`', '\\'], ""))
    })
}
