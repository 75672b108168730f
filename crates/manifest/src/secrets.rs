//! What looks like a secret in a manifest's source, comments included.
//!
//! A manifest is kept in every coordinator's history and in every backup, and all viewers can read it.

use crate::Diagnostic;

/// Prefixes that only credentials have, each with the fewest characters that follow it.
const CREDENTIAL_PREFIXES: &[(&str, usize, &str)] = &[
    ("AKIA", 16, "an AWS access key"),
    ("ASIA", 16, "an AWS session's access key"),
    ("ghp_", 20, "a GitHub token"),
    ("github_pat_", 20, "a GitHub token"),
    ("glpat-", 16, "a GitLab token"),
    ("xoxb-", 16, "a Slack token"),
    ("xoxp-", 16, "a Slack token"),
    ("eyJ", 40, "a signed token (JWT)"),
    ("-----BEGIN", 0, "a private key or a certificate"),
];
/// Names that usually precede a secret value.
const SECRET_KEYS: &[&str] = &[
    "password",
    "passwd",
    "secret",
    "token",
    "api-key",
    "api_key",
    "apikey",
    "access-key",
    "access_key",
    "authorization",
];
/// Shorter values are words.
const VALUE_LEN_MIN: usize = 8;
const HINT: &str = "what is applied stays readable in the history and in backups: keep secrets out of manifests, and change \
                    this one if it was applied already";

/// At most one warning for each line.
pub fn scan(source: &str, file_name: &str) -> Vec<Diagnostic> {
    let warn = |(line, (at, description)): (usize, (usize, String))| Diagnostic {
        file: file_name.to_owned(),
        line,
        column: at,
        path: String::new(),
        message: format!("this looks like {description}"),
        hint: HINT.to_owned(),
    };
    (1..).zip(source.lines()).filter_map(|(line, text)| Some((line, find(text)?))).map(warn).collect()
}

/// The column, and what it looks like.
fn find(line: &str) -> Option<(usize, String)> {
    let column = |at: usize| line.get(..at).map_or(1, |before| before.chars().count() + 1);
    let by_prefix = CREDENTIAL_PREFIXES.iter().find_map(|(prefix, min_len, description)| {
        let at = line.match_indices(prefix).map(|(at, _)| at).find(|at| {
            let rest = line.get(at + prefix.len()..).unwrap_or_default();
            leading_token(rest).len() >= *min_len
                && !line.get(..*at).is_some_and(|before| before.ends_with(char::is_alphanumeric))
        })?;
        Some((column(at), (*description).to_owned()))
    });
    by_prefix.or_else(|| find_url_password(line).map(|at| (column(at), "a URL with a password".to_owned()))).or_else(
        || {
            let lower = line.to_ascii_lowercase();
            SECRET_KEYS.iter().find_map(|name| {
                let at = lower.match_indices(name).map(|(at, _)| at).find(|at| is_assigned(line, at + name.len()))?;
                Some((column(at), format!("the value of a {name}")))
            })
        },
    )
}

/// The longest beginning of `text` that could be part of a credential.
fn leading_token(text: &str) -> &str {
    let end = text.find(|c: char| !(c.is_ascii_alphanumeric() || "-_./+=~%".contains(c)));
    end.and_then(|end| text.get(..end)).unwrap_or(text)
}

/// `name=value`, `name: value`, `"name": "value"`; not a placeholder such as `${TOKEN}` or `<token>`, and not prose.
fn is_assigned(line: &str, after: usize) -> bool {
    let rest = line.get(after..).unwrap_or_default().trim_start_matches(['"', '\'']).trim_start();
    let Some(value) = rest.strip_prefix(['=', ':']) else { return false };
    let value = value.trim_start().trim_start_matches(['"', '\'']);
    let value = value.strip_prefix("Bearer ").unwrap_or(value);
    let value = leading_token(value);
    value.len() >= VALUE_LEN_MIN && value.contains(|c: char| c.is_ascii_digit())
}

/// `scheme://user:password@host`.
fn find_url_password(line: &str) -> Option<usize> {
    line.match_indices("://").find_map(|(at, mark)| {
        let rest = line.get(at + mark.len()..)?;
        let authority = rest.split(['/', '?', ' ', '"', '\'']).next()?;
        let (user, _) = authority.rsplit_once('@')?;
        user.contains(':').then_some(at)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suspected_secret_is_reported_with_its_line() {
        for line in [
            "url: https://api.example.com/health?token=9f8e7d6c5b4a",
            "# password: hunter2-2026",
            "url: https://probe:s3cret@api.example.com/health",
            "note: AKIAIOSFODNN7EXAMPLE",
            "header: \"Authorization: Bearer 12345678-abcd\"",
            "\"api_key\": \"0123456789abcdef\"",
            "-----BEGIN PRIVATE KEY-----",
        ] {
            let diagnostics = scan(&format!("service: shop\n{line}\n"), "shop.yaml");
            assert_eq!(diagnostics.iter().map(|diagnostic| diagnostic.line).collect::<Vec<_>>(), [2], "{line}");
        }
    }

    #[test]
    fn an_ordinary_manifest_has_none() {
        for line in [
            "url: https://api.example.com/health?verbose=1",
            "# the token record is made by `traffic init`",
            "password: ${PASSWORD}",
            "token-record: _mesh.example.com",
            "arn: arn:aws:secretsmanager:us-east-1:123456789012:secret/shop",
            "user: postgres://reader@db.example.com/shop",
        ] {
            assert_eq!(scan(line, "shop.yaml"), Vec::new(), "{line}");
        }
    }
}
