//! Changes the server of entries in PgBouncer's `[databases]` section. Every other line stays as it is.

pub(super) fn repoint(text: &str, databases: &[String], host: &str, port: u16) -> Result<String, String> {
    let (mut result, mut missing) = (String::new(), databases.to_vec());
    // A file that is included within the section has no heading.
    let mut is_in_section = true;
    for line in text.split_inclusive('\n') {
        if line.trim_start().starts_with('[') {
            is_in_section = line.trim() == "[databases]";
        }
        let is_listed = |key: &str| is_in_section && databases.iter().any(|name| name == unquoted(key));
        let Some((key, value)) = line.split_once('=').filter(|(key, _)| is_listed(key)) else {
            result.push_str(line);
            continue;
        };
        missing.retain(|name| name != unquoted(key));
        let mut pairs = pairs(value).ok_or_else(|| format!("cannot parse the entry {}", key.trim()))?;
        let value_of = |name| pairs.iter().rfind(|(other, _)| *other == name).map(|(_, value)| unquoted(value));
        if value_of("host") == Some(host) && value_of("port").unwrap_or("5432").parse() == Ok(port) {
            result.push_str(line);
            continue;
        }
        pairs.retain(|(name, _)| !["host", "port"].contains(name));
        let others: String = pairs.iter().map(|(name, value)| format!(" {name}={value}")).collect();
        result.push_str(&format!("{key}= host={host} port={port}{others}\n"));
    }
    missing.first().map_or(Ok(result), |name| Err(format!("it has no entry for the database {name}")))
}

fn unquoted(text: &str) -> &str {
    text.trim().trim_matches(['"', '\''])
}

/// The `name=value` pairs of a connection string. Values keep their quotes.
fn pairs(mut rest: &str) -> Option<Vec<(&str, &str)>> {
    let mut pairs = Vec::new();
    while !rest.trim().is_empty() {
        let (name, tail) = rest.split_once('=')?;
        let (tail, mut is_quoted) = (tail.trim_start(), false);
        let end = tail.find(|character: char| {
            is_quoted ^= character == '\'' && tail.starts_with('\'');
            character.is_whitespace() && !is_quoted
        });
        let (value, remainder) = tail.split_at_checked(end.unwrap_or(tail.len())).filter(|_| !is_quoted)?;
        pairs.push((name.trim(), value));
        rest = remainder;
    }
    Some(pairs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_host_and_port_of_the_listed_entries_change() {
        let rest = "; shop = host=a\nlogs = host=a\n[users]\nshop = pool_mode=session\n";
        let repointed =
            |entry: &str| repoint(&format!("[databases]\n{entry}\n{rest}"), &["shop".to_owned()], "b", 5432);
        let expected = |entry: &str| Ok(format!("[databases]\n{entry}\n{rest}"));
        assert_eq!(
            repointed("shop = password='it''s host=x' host = a"),
            expected("shop = host=b port=5432 password='it''s host=x'")
        );
        assert_eq!(repointed("shop=dbname=x  host=b"), expected("shop=dbname=x  host=b"));
        assert!(repointed("shop = host='a").is_err_and(|reason| reason.contains("cannot parse")));
        assert!(repointed("").is_err_and(|reason| reason.contains("no entry")));
    }
}
