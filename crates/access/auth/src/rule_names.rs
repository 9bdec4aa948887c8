//! Checks the names in a new access rule, and normalizes that of a table or a view. A denial that silently has no effect
//! is dangerous, so a rule that can match nothing is refused.
//!
//! Rules are compared with stored names as plain text, but SQL has several spellings for one name. A rule that denies
//! `public.salaries` would never match the table that is stored as `salaries`. So the name is converted when the rule
//! is created.

use daybook_command::{AccessRefusal, Acl, PatternType, Permission, ResourceType};
use daybook_types::TopicName;

use crate::Access;
use crate::access::{ANONYMOUS, is_reserved_word, is_user_name};

impl Access {
    /// Refuses a rule that can match no resource or no user. A stored rule need not pass this, so that it can be deleted.
    pub fn check_new_rule(&self, acl: &Acl) -> Result<(), AccessRefusal> {
        acl.validate()?;
        let problem = self.problem_of_resource(acl).or_else(|| self.problem_of_user(acl));
        problem.map_or(Ok(()), |reason| Err(AccessRefusal::Invalid { reason }))
    }

    fn problem_of_resource(&self, acl: &Acl) -> Option<String> {
        let Acl { resource_type, name, .. } = acl;
        if acl.pattern == PatternType::Literal && name == "*" {
            return None;
        }

        // Other resources than topics can have a star in their names. But in a denial, it is almost always meant as a
        // pattern, and the mistake would leave access open.
        let is_topic = *resource_type == ResourceType::Topic;
        let is_defined = || *resource_type == ResourceType::View && self.definitions().get(name).is_some();
        if name.contains('*') && (is_topic || acl.permission == Permission::Deny) && !is_defined() {
            return Some(format!(
                "the name {name:?} is not a pattern, because * stands for all resources only if it is the whole name of \
                 a rule without a prefix; to match the names that begin with a text, use a prefix without *"
            ));
        }

        // These two are no names of topics, but names can begin with them.
        let is_prefix_of_dots = acl.pattern == PatternType::Prefixed && matches!(name.as_str(), "." | "..");
        let illegal = TopicName::new(name).err().filter(|_| is_topic && !is_prefix_of_dots)?;
        Some(format!("a rule for the topic {name:?} would match nothing: {illegal}"))
    }

    fn problem_of_user(&self, acl: &Acl) -> Option<String> {
        let user = acl.principal.strip_prefix("User:")?;
        let is_possible = is_user_name(user) && (!is_reserved_word(user) || self.state().knows(user));
        if is_possible || user == "*" || user == ANONYMOUS {
            return None;
        }
        Some(format!(
            "a rule for {user:?} would match nothing, because no user can have this name; use * for all users, or \
             {ANONYMOUS} for clients that have not signed in"
        ))
    }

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
