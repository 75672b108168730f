//! pg_hba.conf is not replicated: a promoted server may refuse everybody who used its primary.

use std::collections::BTreeSet;
use std::fmt;

use serde::Deserialize;

/// The users and databases of network sessions, except the mesh's own. At most 64 are compared.
pub(super) const LOGINS_SQL: &str = "(SELECT coalesce(json_agg(login), '[]') FROM (
  SELECT DISTINCT jsonb_build_object('user', usename, 'database', datname) AS login FROM pg_stat_activity
  WHERE backend_type = 'client backend' AND client_addr IS NOT NULL AND usename <> current_user LIMIT 64) AS logins)";

/// Rules that admit somebody over the network. A row with an error is not in effect.
pub(super) const HBA_RULES_SQL: &str =
    "SELECT coalesce(json_agg(json_build_object('databases', database, 'users', user_name)), '[]')
  FROM pg_hba_file_rules WHERE type LIKE 'host%' AND auth_method <> 'reject' AND error IS NULL";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(super) struct Login {
    pub user: String,
    pub database: String,
}

impl fmt::Display for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} in {}", self.user, self.database)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct HbaRule {
    pub databases: Vec<String>,
    pub users: Vec<String>,
}

impl HbaRule {
    /// Whether this rule admits the login from any address. Groups, patterns and files are assumed to match.
    fn admits(&self, login: &Login) -> bool {
        let is_match =
            |entry: &String, name: &str| entry == "all" || entry == name || entry.starts_with(['+', '/', '@']);
        let in_database = |entry: &String| match entry.as_str() {
            "sameuser" => login.user == login.database,
            "samerole" | "samegroup" => true,
            _ => is_match(entry, &login.database),
        };
        self.databases.iter().any(in_database) && self.users.iter().any(|entry| is_match(entry, &login.user))
    }
}

/// The logins that no rule admits from any address.
pub(super) fn refused<'a>(logins: &'a BTreeSet<Login>, rules: &[HbaRule]) -> Vec<&'a Login> {
    logins.iter().filter(|login| !rules.iter().any(|rule| rule.admits(login))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logins_of_the_primary_that_the_replica_would_reject_are_reported() {
        let rule = |databases: &str, users: &str| HbaRule {
            databases: vec![databases.to_owned()],
            users: vec![users.to_owned()],
        };
        let logins = BTreeSet::from([Login { user: "app".to_owned(), database: "shop".to_owned() }]);
        let is_refused = |rules: &[HbaRule]| !refused(&logins, rules).is_empty();
        assert!(is_refused(&[]));
        assert!(is_refused(&[rule("replication", "all"), rule("all", "postgres"), rule("sameuser", "all")]));
        for admitting in [rule("all", "all"), rule("shop", "app"), rule("/^sh", "+staff"), rule("samerole", "app")] {
            assert!(!is_refused(std::slice::from_ref(&admitting)), "{admitting:?}");
        }
    }
}
