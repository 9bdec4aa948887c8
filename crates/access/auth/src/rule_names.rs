//! Normalizes the name of a table or a view in a new access rule.
//!
//! Rules are compared with stored names as plain text, but SQL has several spellings for one name. A rule that denies
//! `public.salaries` would never match the table that is stored as `salaries`. So the name is converted when the rule
//! is created.

use daybook_command::{AccessRefusal, Acl, PatternType, ResourceType};

use crate::Access;

impl Access {
    /// The same rule with the stored name of its table or view: `public.salaries` and `"salaries"` are `salaries`.
    /// Refuses a name that looks like a pattern but would match nothing, because a denial must not silently have no effect.
    pub fn resolve_rule(&self, acl: Acl) -> Result<Acl, AccessRefusal> {
        // Rules for tables have the type `View` too.
        if acl.resource_type != ResourceType::View {
            return Ok(acl);
        }

        let unquoted = acl.name.split("\"\"").map(|part| part.replace('"', "")).collect::<Vec<_>>().join("\"");
        let in_database = without_qualifier(&unquoted, "daybook.").filter(|rest| rest.contains('.'));
        let qualified = in_database.unwrap_or(&unquoted);
        let name = without_qualifier(qualified, "public.").unwrap_or(qualified);
        if qualified.ends_with(".*") || (name.is_empty() && !qualified.is_empty()) {
            let reason = format!(
                "a rule for {:?} would match nothing; use the prefix \"SCHEMA.\" for a schema other than public, or * for all",
                acl.name
            );
            return Err(AccessRefusal::Invalid { reason });
        }

        // SQL folds a name without quotes to lower case. The rule does so only if the name as written matches no
        // existing SQL object (*definition*), and the folded one does.
        let definitions = self.definitions();
        let folded = name.to_lowercase();
        let matches = |name: &str| match acl.pattern {
            PatternType::Literal => definitions.get(name).is_some(),
            PatternType::Prefixed => definitions.all().any(|each| each.name.starts_with(name)),
        };
        let is_folded = folded != name && !acl.name.contains('"') && !matches(name) && matches(&folded);
        Ok(Acl { name: if is_folded { folded } else { name.to_owned() }, ..acl })
    }
}

fn without_qualifier<'n>(name: &'n str, qualifier: &str) -> Option<&'n str> {
    let (first, rest) = name.split_at_checked(qualifier.len())?;
    first.eq_ignore_ascii_case(qualifier).then_some(rest)
}
