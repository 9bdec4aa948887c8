//! Maps the subject of a client certificate to a user name, in the syntax of Kafka's `ssl.principal.mapping.rules` (KIP-371).

use std::str::FromStr;

use regex::Regex;
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;
use x509_cert::der::{Tag, Tagged};
use x509_cert::name::Name;

/// Why a list of rules cannot be parsed.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
#[error("the rule {rule:?} is invalid: {cause}")]
pub struct InvalidRule {
    rule: String,
    cause: String,
}

/// One rule and the comma after it. A backslash escapes the next character.
const RULE_SYNTAX: &str = r"^(?:DEFAULT|RULE:((?:\\.|[^\\/])*)/((?:\\.|[^\\/])*)/([LU]?))\s*(?:,\s*|$)";

/// A list of `RULE:pattern/replacement/`, each optionally followed by `L` or `U` for lower or upper case, and `DEFAULT` for the
/// whole subject. The first rule whose pattern matches the whole subject (RFC 4514) applies. Without any rule, the user is the
/// common name.
#[derive(Clone, Debug, Default)]
pub struct UserRules(Vec<UserRule>);

#[derive(Clone, Debug)]
struct UserRule {
    pattern: Regex,
    replacement: String,
    convert_case: fn(&str) -> String,
}

impl UserRules {
    /// `None` if no rule applies.
    pub(super) fn user_of(&self, subject: &Name) -> Option<String> {
        let user = if self.0.is_empty() {
            // The last attribute is the most specific one.
            let name = subject.iter().filter(|part| part.oid == COMMON_NAME).last()?;
            let is_text = matches!(
                name.value.tag(),
                Tag::Utf8String | Tag::PrintableString | Tag::Ia5String | Tag::TeletexString
            );
            String::from_utf8(name.value.value().to_vec()).ok().filter(|_| is_text)?
        } else {
            let subject = subject.to_string();
            let rule = self.0.iter().find(|rule| rule.pattern.is_match(&subject))?;
            (rule.convert_case)(&rule.pattern.replace(&subject, rule.replacement.as_str()))
        };
        (!user.is_empty() && !user.contains(char::is_control)).then_some(user)
    }
}

impl FromStr for UserRules {
    type Err = InvalidRule;

    fn from_str(text: &str) -> Result<Self, InvalidRule> {
        let syntax = Regex::new(RULE_SYNTAX).expect("the pattern is valid");
        let group = Regex::new(r"\$([0-9]+)").expect("the pattern is valid");
        let mut rules = Vec::new();
        let mut rest = text.trim();
        while !rest.is_empty() {
            let invalid = |cause: String| InvalidRule { rule: rest.to_owned(), cause };
            let parts = syntax
                .captures(rest)
                .ok_or_else(|| invalid("expected RULE:pattern/replacement/ or DEFAULT".to_owned()))?;
            let part = |index, default| parts.get(index).map_or(default, |part| part.as_str());
            rules.push(UserRule {
                pattern: Regex::new(&format!("^(?:{})$", part(1, ".*"))).map_err(|error| invalid(error.to_string()))?,
                // Without braces, `$1_x` would refer to a group with the name `1_x`.
                replacement: group.replace_all(part(2, "$0"), "$${$1}").replace(r"\/", "/"),
                convert_case: match part(3, "") {
                    "L" => str::to_lowercase,
                    "U" => str::to_uppercase,
                    _ => str::to_owned,
                },
            });
            rest = &rest[parts[0].len()..];
        }
        Ok(Self(rules))
    }
}
