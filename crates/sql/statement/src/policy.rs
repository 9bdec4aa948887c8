//! Parses `CREATE`, `ALTER` and `DROP POLICY`, and `ALTER TABLE … ENABLE ROW LEVEL SECURITY` with its related forms. As
//! in PostgreSQL, a policy is a condition that limits the rows which a role can read or write, and it applies only
//! while row security is enabled.

use daybook_query::{CreatePolicy, PolicyClauses, SqlError};
use daybook_sql_catalog::{FORCED_ROW_SECURITY_KEY, ROW_SECURITY_KEY};
use daybook_text::{QualifiedName, Token, TokenCursor};

/// The keywords before `ROW LEVEL SECURITY`, the property that they change, and whether they set it.
const SWITCHES: [(&[&str], &str, bool); 4] = [
    (&["ENABLE"], ROW_SECURITY_KEY, true),
    (&["DISABLE"], ROW_SECURITY_KEY, false),
    (&["FORCE"], FORCED_ROW_SECURITY_KEY, true),
    (&["NO", "FORCE"], FORCED_ROW_SECURITY_KEY, false),
];

/// A change to the row security of one relation.
#[derive(Debug)]
pub struct PolicyStatement {
    pub tag: &'static str,
    pub relation: QualifiedName,
    pub if_exists: bool,
    pub action: PolicyAction,
}

#[derive(Debug)]
pub enum PolicyAction {
    Create(CreatePolicy),
    Alter {
        name: String,
        clauses: PolicyClauses,
    },
    Rename {
        name: String,
        to: String,
    },
    Drop {
        name: String,
    },
    /// Properties of the relation, each with whether it is set.
    Switch(Vec<(&'static str, bool)>),
}

impl PolicyStatement {
    /// Parses a statement that changes a policy or switches row security. Returns `None` for other statements.
    pub fn read(mut words: TokenCursor<'_>) -> Result<Option<Self>, SqlError> {
        if words.sees(&["CREATE", "POLICY"]) {
            let policy = CreatePolicy::parse_words(words)?;
            let relation = policy.relation.clone();
            let action = PolicyAction::Create(policy);
            return Ok(Some(Self { tag: "CREATE POLICY", relation, if_exists: false, action }));
        }

        if words.accept(&["ALTER", "POLICY"]) {
            let (name, relation) = name_and_relation(&mut words)?;
            let action = if words.accept(&["RENAME", "TO"]) {
                let to = words.identifier()?;
                words.expect_end().map(|()| PolicyAction::Rename { name, to })?
            } else {
                PolicyAction::Alter { name, clauses: PolicyClauses::parse(words)? }
            };
            return Ok(Some(Self { tag: "ALTER POLICY", relation, if_exists: false, action }));
        }

        if words.accept(&["DROP", "POLICY"]) {
            let if_exists = words.accept(&["IF", "EXISTS"]);
            let (name, relation) = name_and_relation(&mut words)?;
            words.accept_any(&["CASCADE", "RESTRICT"]);
            words.expect_end()?;
            return Ok(Some(Self { tag: "DROP POLICY", relation, if_exists, action: PolicyAction::Drop { name } }));
        }
        Self::read_switches(words)
    }

    fn read_switches(mut words: TokenCursor<'_>) -> Result<Option<Self>, SqlError> {
        let tag = if words.accept(&["ALTER", "TABLE"]) {
            "ALTER TABLE"
        } else if words.accept(&["ALTER", "MATERIALIZED", "VIEW"]) {
            "ALTER MATERIALIZED VIEW"
        } else {
            return Ok(None);
        };
        let if_exists = words.accept(&["IF", "EXISTS"]);
        words.accept(&["ONLY"]);
        let Some((relation, first)) = words.name().ok().zip(switch(&mut words)) else { return Ok(None) };

        let mut switches = vec![first];
        while words.accept_token(&Token::Comma) {
            let next = switch(&mut words);
            switches.push(next.ok_or_else(|| words.unexpected("ENABLE, DISABLE or [NO] FORCE ROW LEVEL SECURITY"))?);
        }
        words.expect_end()?;
        Ok(Some(Self { tag, relation, if_exists, action: PolicyAction::Switch(switches) }))
    }
}

fn name_and_relation(words: &mut TokenCursor<'_>) -> Result<(String, QualifiedName), SqlError> {
    let name = words.identifier()?;
    words.expect("ON")?;
    Ok((name, words.name()?))
}

fn switch(words: &mut TokenCursor<'_>) -> Option<(&'static str, bool)> {
    SWITCHES.into_iter().find_map(|(first, key, is_set)| {
        words.accept(&[first, &["ROW", "LEVEL", "SECURITY"][..]].concat()).then_some((key, is_set))
    })
}
