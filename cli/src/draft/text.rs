//! YAML as a person would write it.

/// Quoted unless it is surely a plain text.
pub fn scalar(text: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte);
    let starts_with_letter = text.bytes().next().is_some_and(|byte| byte.is_ascii_alphabetic());
    let keywords = ["true", "false", "yes", "no", "on", "off", "null", "y", "n"];
    let is_keyword = keywords.iter().any(|word| text.eq_ignore_ascii_case(word));
    if starts_with_letter && !is_keyword && text.bytes().all(plain) { text.to_owned() } else { quoted(text) }
}

pub fn quoted(text: &str) -> String {
    let mut out = String::from("\"");
    for character in text.chars() {
        match character {
            '"' | '\\' => out.extend(['\\', character]),
            character if character.is_control() => out.push(' '),
            character => out.push(character),
        }
    }
    out.push('"');
    out
}

/// A placeholder that the user has to fill in.
pub fn placeholder(description: &str) -> String {
    format!("\"<{description}>\"")
}

/// The first names of a list, and how many more there are.
pub fn abbreviate(names: &[&str]) -> String {
    const NAMES_MAX: usize = 8;
    let rendered = names.iter().take(NAMES_MAX).copied().collect::<Vec<_>>().join(", ");
    match names.len().saturating_sub(NAMES_MAX) {
        0 => rendered,
        more => format!("{rendered} and {more} more"),
    }
}

/// Formats a YAML comment of one or more lines. No character in AWS's names can end it.
pub fn comment(indent: usize, text: &str) -> String {
    const WIDTH: usize = 110;
    let pad = " ".repeat(indent);
    let mut out = String::new();
    let mut line = String::new();
    for word in text.split_whitespace() {
        if !line.is_empty() && indent + 2 + line.chars().count() + 1 + word.chars().count() > WIDTH {
            out.push_str(&format!("{pad}# {line}\n"));
            line.clear();
        }
        if !line.is_empty() {
            line.push(' ');
        }
        line.push_str(word);
    }
    if !line.is_empty() {
        out.push_str(&format!("{pad}# {line}\n"));
    }
    out
}

/// A name of the manifest (`a-z`, `0-9`, `-`) out of any text, at most 32 long.
pub fn name(text: &str, fallback: &str) -> String {
    let mut out = String::new();
    for character in text.chars().map(|character| character.to_ascii_lowercase()) {
        match character {
            'a'..='z' | '0'..='9' => out.push(character),
            _ if out.is_empty() || out.ends_with('-') => {}
            _ => out.push('-'),
        }
    }
    let short: String = out.chars().take(32).collect();
    let short = short.trim_end_matches('-');
    if short.is_empty() { fallback.to_owned() } else { short.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ambiguous_scalars_are_quoted() {
        for (input, expected) in [
            ("shop-prod", "shop-prod"),
            ("on", "\"on\""),
            ("7", "\"7\""),
            ("a: b", "\"a: b\""),
            ("#x", "\"#x\""),
            ("say \"no\"", "\"say \\\"no\\\"\""),
            ("two\nlines", "\"two lines\""),
            ("", "\"\""),
        ] {
            assert_eq!(scalar(input), expected);
        }
    }

    #[test]
    fn no_text_escapes_from_a_comment() {
        let text = comment(2, "one\nservice: evil\r\n two");
        assert_eq!(text, "  # one service: evil two\n");
        assert!(comment(0, &"word ".repeat(100)).lines().all(|line| line.starts_with("# ") && line.len() <= 112));
    }

    #[test]
    fn a_name_is_one_that_a_manifest_accepts() {
        assert_eq!(name("Shop_Prod.Kafka", "x"), "shop-prod-kafka");
        assert_eq!(name("---", "database"), "database");
        assert!(name(&"long-".repeat(20), "x").len() <= 32);
    }
}
