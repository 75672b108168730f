//! Command lines as a POSIX shell splits them, for programs that are started without a shell.
//!
//! A word that was split is a template: `${NAME}` stands for the saved output of an earlier step and `$$` for a dollar
//! sign. Whatever is put in stays part of that one word.

use std::collections::BTreeSet;

/// What a shell would do and the mesh does not.
const SHELL_ONLY: &[(char, &str)] = &[
    ('|', "a pipe"),
    ('&', "a job in the background"),
    (';', "a second command"),
    ('<', "a redirection"),
    ('>', "a redirection"),
    ('(', "a subshell"),
    (')', "a subshell"),
    ('`', "a command substitution"),
];

/// The words of a command line. `Err` names the part that needs a shell.
pub fn split(line: &str) -> Result<Vec<String>, String> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut rest = line.chars().peekable();
    while let Some(c) = rest.next() {
        match c {
            '\'' => {
                let word = word.get_or_insert_default();
                loop {
                    match rest.next() {
                        Some('\'') => break,
                        Some(c) => push(word, c),
                        None => return Err("a ' is not closed".to_owned()),
                    }
                }
            }
            '"' => {
                let word = word.get_or_insert_default();
                loop {
                    match rest.next() {
                        Some('"') => break,
                        Some('\\') => match rest.next() {
                            Some('\n') => {}
                            Some(c @ ('"' | '\\' | '$' | '`')) => push(word, c),
                            Some(c) => {
                                word.push('\\');
                                push(word, c);
                            }
                            None => return Err("a \" is not closed".to_owned()),
                        },
                        Some('`') => return Err(needs_shell('`')),
                        Some('$') => parse_variable(word, &mut rest)?,
                        Some(c) => word.push(c),
                        None => return Err("a \" is not closed".to_owned()),
                    }
                }
            }
            '\\' => match rest.next() {
                Some('\n') => {}
                Some(c) => push(word.get_or_insert_default(), c),
                None => return Err("it ends with a \\".to_owned()),
            },
            '$' => parse_variable(word.get_or_insert_default(), &mut rest)?,
            c if c.is_whitespace() => words.extend(word.take()),
            c if SHELL_ONLY.iter().any(|(special, _)| *special == c) => return Err(needs_shell(c)),
            c => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    Ok(words)
}

fn needs_shell(c: char) -> String {
    let feature = SHELL_ONLY.iter().find(|(special, _)| *special == c).map_or("a shell", |(_, feature)| feature);
    format!("it has {feature} (`{c}`), and no shell runs it: put it in quotes if it is part of a word")
}

fn push(word: &mut String, c: char) {
    if c == '$' {
        word.push('$');
    }
    word.push(c);
}

/// What follows a `$` outside of single quotes.
fn parse_variable(word: &mut String, rest: &mut std::iter::Peekable<std::str::Chars<'_>>) -> Result<(), String> {
    let braces = rest.next_if_eq(&'{').is_some();
    let mut name = String::new();
    while let Some(c) = rest.next_if(|c| c.is_ascii_alphanumeric() || *c == '_') {
        name.push(c);
    }
    match (braces, rest.peek()) {
        (true, Some('}')) if is_variable_name(&name) => drop(rest.next()),
        (true, _) => return Err(format!("${{{name}… is not a $NAME: no other form of a shell's ${{…}} is supported")),
        (false, Some('(')) if name.is_empty() => {
            return Err(
                "it has a command substitution (`$(…)`), and no shell runs it: give that command a step of its own \
                        with `save: NAME`, and write $NAME here"
                    .to_owned(),
            );
        }
        (false, _) if name.is_empty() => {
            word.push_str("$$");
            return Ok(());
        }
        (false, _) if !is_variable_name(&name) => {
            return Err(format!("${name} is not a valid name for a saved output"));
        }
        (false, _) => {}
    }
    word.push_str(&format!("${{{name}}}"));
    Ok(())
}

/// May an output be saved under it? A to Z, 0 to 9 and `_`, as variables are named.
pub fn is_variable_name(name: &str) -> bool {
    let letters = |c: char| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_';
    (1..=32).contains(&name.len())
        && name.chars().all(letters)
        && name.starts_with(|c: char| c.is_ascii_uppercase() || c == '_')
}

/// The names of the saved outputs that these words want.
pub fn variable_names(words: &[String]) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for word in words {
        let _ = substitute(word, |name| {
            names.insert(name.to_owned());
            Some(String::new())
        });
    }
    names
}

/// The word with all outputs substituted. `Err` names the output that `value` lacks.
pub fn substitute(word: &str, mut value: impl FnMut(&str) -> Option<String>) -> Result<String, String> {
    let mut expanded = String::new();
    let mut rest = word;
    while let Some((before, after)) = rest.split_once('$') {
        expanded.push_str(before);
        rest = match after.strip_prefix('{').and_then(|inside| inside.split_once('}')) {
            Some((name, after)) => {
                expanded.push_str(&value(name).ok_or_else(|| name.to_owned())?);
                after
            }
            None => {
                expanded.push('$');
                after.strip_prefix('$').unwrap_or(after)
            }
        };
    }
    expanded.push_str(rest);
    Ok(expanded)
}

/// The command line that a person would type.
pub fn join(words: &[String]) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=,@%+*{}[]?~".contains(c);
    let quoted = |word: &String| match word {
        word if !word.is_empty() && word.chars().all(plain) => word.clone(),
        word if variable_names(std::slice::from_ref(word)).is_empty() => {
            format!("'{}'", word.replace("$$", "$").replace('\'', r"'\''"))
        }
        word => {
            let escaped = word.replace('\\', r"\\").replace('"', "\\\"").replace('`', "\\`").replace("$$", "\\$");
            format!("\"{escaped}\"")
        }
    };
    words.iter().map(quoted).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<String> {
        split(line).unwrap_or_else(|error| panic!("{line}: {error}"))
    }

    #[test]
    fn a_line_is_split_as_a_shell_splits_it() {
        assert_eq!(words("aws  s3 sync\ts3://a s3://b"), ["aws", "s3", "sync", "s3://a", "s3://b"]);
        assert_eq!(words(r#"a 'b c' "d \"e\"" f\ g "" h'i'"j""#), ["a", "b c", "d \"e\"", "f g", "", "hij"]);
        assert_eq!(words("aws s3 ls \\\n  --recursive"), ["aws", "s3", "ls", "--recursive"]);
        assert_eq!(words(r#"--query 'Items[?a==`1`] | [0]' "a\b""#), ["--query", "Items[?a==`1`] | [0]", r"a\b"]);
        assert_eq!(words("--exclude *.tmp --tag {region}"), ["--exclude", "*.tmp", "--tag", "{region}"]);
    }

    #[test]
    fn shell_syntax_is_refused_with_a_hint() {
        for (line, expected) in [
            ("aws s3 ls | wc -l", "a pipe"),
            ("a > /tmp/x", "a redirection"),
            ("a && b", "background"),
            ("a; b", "a second command"),
            ("a $(date)", "`save: NAME`"),
            ("a \"`date`\"", "a command substitution"),
            ("a 'b", "is not closed"),
            ("a \"b", "is not closed"),
            ("a \\", "ends with"),
            ("a ${B:-c}", "no other form"),
            ("a $lower", "not a valid name"),
        ] {
            let error = split(line).expect_err(line);
            assert!(error.contains(expected), "{line}: {error}");
        }
    }

    #[test]
    fn a_saved_outsubstituted_is_put_into_its_word_whatever_it_contains() {
        let words = words(r#"aws route53 x --id $ZONE_ID --a "${ZONE_ID}b" --price '$5 ${ZONE_ID}' \$HOME 10$"#);
        assert_eq!(variable_names(&words), BTreeSet::from(["ZONE_ID".to_owned()]));
        let expanded: Vec<String> = words
            .iter()
            .map(|word| {
                substitute(word, |name| (name == "ZONE_ID").then(|| "Z1; rm -rf $X ${Y}".to_owned())).expect("known")
            })
            .collect();
        let id = "Z1; rm -rf $X ${Y}";
        assert_eq!(expanded[4], id);
        assert_eq!(expanded[6], format!("{id}b"));
        assert_eq!(&expanded[8..], ["$5 ${ZONE_ID}", "$HOME", "10$"]);
        assert_eq!(substitute("${OTHER}", |_| None), Err("OTHER".to_owned()));
    }

    #[test]
    fn join_and_split_round_trip() {
        for line in [
            "aws s3 sync s3://a s3://b --exclude *.tmp",
            r#"a 'b c' "it's" '$5' "$ZONE x" "" 'a|b' "\$ \" \\ \` $ZONE""#,
        ] {
            let split = words(line);
            assert_eq!(words(&join(&split)), split, "{line} became {}", join(&split));
        }
    }
}
