//! If a source masks or omits a column, it must also hide the columns that the database computes from it. For example,
//! `email_key AS (lower(email))` would reveal a masked `email`. This file adds such generated columns to those that are
//! *withheld*.
//!
//! Such a column stays withheld when its expression is removed, because it keeps its values.
//!
//! A *source* copies the tables of another database into the log. `Followed` has the withheld columns of one table,
//! which the source tracks through renames. The *origin* of such a column is the name that it had when it was first
//! withheld, and `has_had` accepts both that name and the present one.

use super::{Followed, FollowedColumn, is_same_name};

/// A column that the database computes from other columns of its row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GeneratedColumn {
    /// 0 if the database has no ids.
    pub number: u32,
    pub name: String,
    /// The names of the columns that its expression reads. It can have other words too.
    pub inputs: Vec<String>,
}

impl Followed {
    /// Adds those of `generated` that read a withheld column, directly or through each other. Each gets the origin of its
    /// input, so that it is released together with that.
    pub(super) fn follow_generated(&mut self, generated: &[GeneratedColumn]) {
        let mut next = 0;
        while let Some(input) = self.columns.get(next).cloned() {
            next += 1;
            for found in generated.iter().filter(|found| found.inputs.iter().any(|name| input.has_had(name))) {
                let is_followed =
                    |known: &FollowedColumn| known.origin == input.origin && is_same_name(&known.name, &found.name);
                if !self.columns.iter().any(is_followed) {
                    self.columns.push(FollowedColumn {
                        origin: input.origin.clone(),
                        number: found.number,
                        is_generated: true,
                        ..FollowedColumn::new(&found.name)
                    });
                }
            }
        }
    }
}
