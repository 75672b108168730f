//! `synchronous_standby_names`: which standbys a commit waits for (PostgreSQL, "Synchronous Replication").
//!
//! `FIRST 2 (a, b, c)` and `2 (a, b, c)` wait for two of them by priority, `ANY 2 (a, b, c)` for any two, `a, b` for one. `*` is
//! any standby.

use mesh_core::model::problem::Problem;

use super::connect::{ConnectError, Session, literal};

/// A setting of the mesh's own, with the value that a promotion has emptied. Unlike a row, it does not replicate.
pub(super) const SUSPENDED: &str = "mesh.suspended_standby_names";

/// The application names of the standbys that the mesh manages begin with this.
pub(super) const MANAGED_PREFIX: &str = "mesh-sync-";

/// Programs that confirm commits only while a backup runs. PostgreSQL's `*` matches them too, but the mesh counts one
/// only if it is named explicitly.
const BACKUP_PROGRAMS: [&str; 2] = ["pg_basebackup", "pg_receivewal"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SyncStandbyConfig {
    /// The number of standbys that must confirm a commit.
    pub needed: usize,
    names: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Token {
    Name(String),
    LeftParen,
    RightParen,
}

impl SyncStandbyConfig {
    /// Parses the setting, whose syntax the server has checked. Returns `None` if commits wait for no standby.
    pub(super) fn parse(setting: &str) -> Option<Self> {
        let tokens = tokenize(setting);
        let open = tokens.iter().position(|token| *token == Token::LeftParen);
        let names = |tokens: &[Token]| -> Vec<String> {
            let name = |token: &Token| match token {
                Token::Name(name) => Some(name.clone()),
                Token::LeftParen | Token::RightParen => None,
            };
            tokens.iter().filter_map(name).collect()
        };
        let (head, listed) = match open {
            Some(at) => (names(tokens.get(..at).unwrap_or_default()), names(tokens.get(at..).unwrap_or_default())),
            None => (Vec::new(), names(&tokens)),
        };
        let needed = head.last().and_then(|number| number.parse().ok()).unwrap_or(1);
        (!listed.is_empty()).then_some(Self { needed, names: listed })
    }

    /// Those of the connected standbys that a commit may wait for.
    pub(super) fn matching<'a>(&self, standbys: &'a [String]) -> Vec<&'a str> {
        let is_match = |name: &str, standby: &str| match name {
            "*" => !BACKUP_PROGRAMS.contains(&standby),
            name => name.eq_ignore_ascii_case(standby),
        };
        let is_named = |standby: &&String| self.names.iter().any(|name| is_match(name, standby));
        standbys.iter().filter(is_named).map(String::as_str).collect()
    }
}

/// The statements that let a new primary commit without its standbys, until [`restore`].
pub(super) fn suspend_sql(setting: &str) -> [String; 4] {
    // Only a committed run may restore a managed setting.
    let setting = if setting.contains(MANAGED_PREFIX) { "" } else { setting };
    [
        // Before PostgreSQL 17, ALTER SYSTEM accepts only names that the session knows.
        format!("SET {SUSPENDED} = ''"),
        format!("ALTER SYSTEM SET {SUSPENDED} = {}", literal(setting)),
        "ALTER SYSTEM SET synchronous_standby_names = ''".to_owned(),
        "SELECT pg_reload_conf()".to_owned(),
    ]
}

/// Restores a suspended setting if enough of its standbys stream. Otherwise returns a warning.
pub(super) async fn restore(primary: &Session) -> Result<Option<Problem>, ConnectError> {
    let setting = primary.value(&format!("SELECT current_setting('{SUSPENDED}', true)")).await?;
    let Some(config) = SyncStandbyConfig::parse(&setting) else { return Ok(None) };
    // A value that somebody has set since then stays.
    if primary.value("SHOW synchronous_standby_names").await?.is_empty() {
        let standbys = primary
            .run("SELECT application_name FROM pg_stat_replication WHERE state IN ('streaming', 'catchup')")
            .await?;
        if config.matching(&Vec::from_iter(standbys.into_iter().flatten())).len() < config.needed {
            return Ok(Some(suspension_warning(&setting)));
        }
        primary.run(&format!("ALTER SYSTEM SET synchronous_standby_names = {}", literal(&setting))).await?;
    }
    primary.run(&format!("ALTER SYSTEM RESET {SUSPENDED}")).await?;
    primary.run("SELECT pg_reload_conf()").await?;
    Ok(None)
}

pub(super) fn suspension_warning(setting: &str) -> Problem {
    Problem::new(
        format!("replication is asynchronous: a promotion emptied synchronous_standby_names, which was '{setting}'"),
        "`meshctl service reprotect` restores it once these standbys stream; otherwise set it yourself",
    )
}

fn tokenize(setting: &str) -> Vec<Token> {
    let mut tokens = Vec::new();
    let mut rest = setting.chars().peekable();
    while let Some(character) = rest.next() {
        match character {
            '(' => tokens.push(Token::LeftParen),
            ')' => tokens.push(Token::RightParen),
            '"' => {
                let mut name = String::new();
                while let Some(inner) = rest.next() {
                    match inner {
                        // A doubled quote stands for one.
                        '"' if rest.peek() == Some(&'"') => name.extend(rest.next()),
                        '"' => break,
                        other => name.push(other),
                    }
                }
                tokens.push(Token::Name(name));
            }
            ',' => {}
            space if space.is_whitespace() => {}
            first => {
                let mut name = String::from(first);
                while let Some(next) = rest.next_if(|next| !next.is_whitespace() && !"(),\"".contains(*next)) {
                    name.push(next);
                }
                tokens.push(Token::Name(name));
            }
        }
    }
    tokens
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_standbys_that_the_setting_names_count_and_as_many_as_it_wants() {
        let connected = ["west".to_owned(), "Reports".to_owned(), "backup 1".to_owned()];
        for (setting, needed, matching) in [
            ("*", 1, &["west", "Reports", "backup 1"][..]),
            ("west", 1, &["west"]),
            ("east, north", 1, &[]),
            ("reports", 1, &["Reports"]),
            ("2 (west, east)", 2, &["west"]),
            ("FIRST 2 (west, reports, east)", 2, &["west", "Reports"]),
            ("any 3(*)", 3, &["west", "Reports", "backup 1"]),
            (r#"ANY 1 ("backup 1", "say ""no""")"#, 1, &["backup 1"]),
        ] {
            let config = SyncStandbyConfig::parse(setting).expect("it names some");
            assert_eq!((config.needed, config.matching(&connected).as_slice()), (needed, matching), "{setting}");
        }
        let backup = ["pg_receivewal".to_owned()];
        for (setting, matching) in [("*", 0), ("pg_receivewal", 1)] {
            assert_eq!(
                SyncStandbyConfig::parse(setting).expect("it names some").matching(&backup).len(),
                matching,
                "{setting}"
            );
        }
        assert_eq!(SyncStandbyConfig::parse(""), None);
        assert_eq!(SyncStandbyConfig::parse("  "), None);
    }
}
