//! The `allow` list of a program: which arguments a manifest may give it.
//!
//! The rule knows no program. A pattern has one word for each argument, and its only wildcard stands for a name: letters,
//! digits, `_` and `-`, beginning with a letter or digit. A name cannot be an option, a path, a URL, a file reference or
//! an escape. It can still select a server, a file or a program, as in `--host *`, and only the program defines where.
//! So a configuration with any wildcard must accept that risk.

use std::iter::once;

use mesh_core::model::command_line;
use serde::Deserialize;

/// A command line without the program's name. `*` stands for a name, and `**` for an asterisk.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "String")]
pub struct Pattern {
    words: Vec<Word>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    #[error("the pattern cannot be split into words: {0}")]
    Syntax(String),
    #[error("a pattern cannot contain ${0}: write `*` for the saved output")]
    SavedOutput(String),
    #[error("`{0}` could match any option: write the option's whole name")]
    Option(String),
    #[error(
        "`{0}` could match a subcommand or a server: a word may begin with `*` only as the value of an option. \
         Write every argument of the command into the pattern"
    )]
    Positional(String),
}

#[derive(Clone, Debug)]
struct Word(Vec<Token>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Token {
    Literal(char),
    Wildcard,
}

impl TryFrom<String> for Pattern {
    type Error = PatternError;

    fn try_from(text: String) -> Result<Self, PatternError> {
        let mut words: Vec<Word> = Vec::new();
        for template in command_line::split(&text).map_err(PatternError::Syntax)? {
            let argument = command_line::substitute(&template, |_| None).map_err(PatternError::SavedOutput)?;
            let word = Word::parse(&argument);
            let prefix = word.prefix();
            if word.has_wildcard() && prefix.starts_with('-') && !prefix.contains('=') {
                return Err(PatternError::Option(argument));
            }
            if word.has_wildcard() && prefix.is_empty() && !words.last().is_some_and(Word::is_option_name) {
                return Err(PatternError::Positional(argument));
            }
            words.push(word);
        }
        Ok(Self { words })
    }
}

impl Pattern {
    pub fn has_wildcard(&self) -> bool {
        self.words.iter().any(Word::has_wildcard)
    }

    /// Whether the pattern allows these arguments, which are templates of [`command_line`]. An argument with a saved output is
    /// compared only up to that output, so it must be checked again when the output is known.
    pub fn allows(&self, arguments: &[String]) -> bool {
        self.words.len() == arguments.len()
            && self.words.iter().zip(arguments).all(|(word, template)| {
                match command_line::substitute(template, |_| None) {
                    Ok(argument) => word.matches(&argument),
                    Err(_) => word.may_begin_with(template.split('$').next().unwrap_or_default()),
                }
            })
    }
}

/// The template that stands for exactly this text.
pub fn literal(text: &str) -> String {
    text.replace('$', "$$")
}

/// The narrowest pattern for these arguments: it has a wildcard only for each saved output.
pub fn suggest(arguments: &[String]) -> String {
    let word = |template: &String| {
        literal(&command_line::substitute(&template.replace('*', "**"), |_| Some("*".to_owned())).unwrap_or_default())
    };
    command_line::join(&arguments.iter().map(word).collect::<Vec<_>>())
}

impl Word {
    fn parse(text: &str) -> Self {
        let (mut tokens, mut rest) = (Vec::new(), text.chars().peekable());
        while let Some(c) = rest.next() {
            let is_wildcard = c == '*' && rest.next_if_eq(&'*').is_none();
            tokens.push(if is_wildcard { Token::Wildcard } else { Token::Literal(c) });
        }
        Self(tokens)
    }

    fn has_wildcard(&self) -> bool {
        self.0.contains(&Token::Wildcard)
    }

    /// The fixed text before the first wildcard.
    fn prefix(&self) -> String {
        self.0.iter().map_while(|token| if let Token::Literal(c) = token { Some(*c) } else { None }).collect()
    }

    /// `--name` or `-n`. A cluster such as `-fsS` and `--name=value` are usually followed by a positional argument.
    fn is_option_name(&self) -> bool {
        let text = self.prefix();
        match text.strip_prefix("--") {
            Some(name) => !name.is_empty() && !name.contains('='),
            None => text.starts_with('-') && text.len() == 2,
        }
    }

    fn may_begin_with(&self, text: &str) -> bool {
        let prefix = self.prefix();
        prefix.starts_with(text) || (self.has_wildcard() && text.starts_with(&prefix))
    }

    /// Does not backtrack: `reached` has, for each position in the text, whether the tokens so far can end there.
    fn matches(&self, text: &str) -> bool {
        if !self.has_wildcard() {
            return self.prefix() == text;
        }
        let mut reached: Vec<bool> = once(true).chain(text.chars().map(|_| false)).collect();
        for token in &self.0 {
            let after = text.chars().zip(reached).scan(false, |ends_here, (c, starts_here)| {
                *ends_here = match token {
                    Token::Literal(fixed) => starts_here && c == *fixed,
                    Token::Wildcard if c.is_ascii_alphanumeric() => starts_here || *ends_here,
                    Token::Wildcard => *ends_here && matches!(c, '-' | '_'),
                };
                Some(*ends_here)
            });
            reached = once(false).chain(after).collect();
        }
        reached.last() == Some(&true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(pattern: &str) -> Result<Pattern, PatternError> {
        Pattern::try_from(pattern.to_owned())
    }

    fn allows(pattern: &str, line: &str) -> bool {
        parse(pattern).expect("a pattern").allows(&command_line::split(line).expect("words"))
    }

    #[test]
    fn a_pattern_has_one_word_for_each_argument() {
        let pattern = "lambda get-function --function-name *";
        assert!(allows(pattern, "lambda get-function --function-name shop_api-2"));
        assert!(!allows(pattern, "lambda get-function --function-name"));
        assert!(!allows(pattern, "lambda get-function --function-name shop --debug"));
        assert!(!allows(pattern, "'lambda get-function' --function-name shop"));
        assert!(!allows(pattern, "lambda get-function --function shop"), "an abbreviation is another word");
        assert!(allows("", "") && !allows("", "a"));
    }

    #[test]
    fn a_wildcard_matches_no_character_that_a_program_could_interpret() {
        let pattern = parse("--name *").expect("a pattern");
        let allows = |value: String| pattern.allows(&["--name".to_owned(), literal(&value)]);
        for c in ('\0'..='\u{2ff}').filter(|c| !c.is_ascii_alphanumeric()) {
            assert!(!allows(format!("{c}a")), "{c:?} at the beginning");
            assert_eq!(allows(format!("a{c}a")), c == '-' || c == '_', "{c:?} inside");
        }
        assert!(!allows(String::new()), "an empty name could uncover a `/` or `-` that follows it");
    }

    #[test]
    fn options_files_and_servers_come_only_from_the_pattern() {
        for (pattern, allowed, refused) in [
            (
                "put --value *",
                "put --value a",
                &["put --value file://a", "put --value fileb://a", "put --value --debug"][..],
            ),
            ("put --value=*", "put --value=a", &["put --value=file://a", "put --other=a"]),
            ("tag --tags Key=*", "tag --tags Key=a", &["tag --tags Key=a,Value@=file://a"]),
            ("invoke --name * /dev/null", "invoke --name a /dev/null", &["invoke --name a /a"]),
            ("s3 cp s3://a-*/* s3://b/", "s3 cp s3://a-1/k s3://b/", &["s3 cp /a s3://b/"]),
            ("-d * https://a.example/", "-d a https://a.example/", &["-d @a https://a.example/", "-d a file:///a"]),
            ("-fs https://a.example/*", "-fs https://a.example/up", &["-fsO https://a.example/up"]),
            ("https://a-*.example/", "https://a-1.example/", &["https://a-1.b.example/", "https://a-1@b.example/"]),
            ("-c 'TABLE *'", "-c 'TABLE jobs'", &["-c 'TABLE a; TABLE b'", r"-c '\echo a'", r"-c 'TABLE a \g b'"]),
            ("-d * -l", "-d shop -l", &["-d host=b -l", "-d postgresql://b -l"]),
            ("get pods -n *", "get pods -n shop", &["get pods -n --kubeconfig=a", "cp pods -n shop"]),
            ("apply -C /srv/*", "apply -C /srv/shop", &["apply -C /srv/..", "apply -C /srv/a/../..", "apply -C /srv/"]),
        ] {
            assert!(allows(pattern, allowed), "{pattern}: {allowed}");
            refused.iter().for_each(|line| assert!(!allows(pattern, line), "{pattern}: {line}"));
        }
    }

    #[test]
    fn a_pattern_cannot_leave_an_option_or_a_subcommand_open() {
        for pattern in ["-*", "get --*", "-s*", "--end*=a"] {
            assert!(matches!(parse(pattern), Err(PatternError::Option(_))), "{pattern}");
        }
        for pattern in ["*", "copy *", "-fsS *", "--name a *", "--name * *", "--name=a *", "-- *", "- *", "get *-a"] {
            assert!(matches!(parse(pattern), Err(PatternError::Positional(_))), "{pattern}");
        }
        assert_eq!(parse("get --id $ID").err(), Some(PatternError::SavedOutput("ID".to_owned())));
        assert!(matches!(parse("get 'a"), Err(PatternError::Syntax(_))));
    }

    #[test]
    fn several_wildcards_in_a_word_match_without_backtracking() {
        for (pattern, text, expected) in [
            ("a*a", "aa", false),
            ("a*a", "aaa", true),
            ("a*-b*c", "ax-b-bxc", true),
            ("a*b*c", "axcxb", false),
            ("ü*ö", "üxö", true),
            ("**.tmp", "*.tmp", true),
            ("**.tmp", "a.tmp", false),
        ] {
            assert_eq!(allows(pattern, text), expected, "{pattern} {text}");
        }
        let (pattern, text) = ("a*".repeat(64), "a".repeat(2_000));
        assert!(allows(&pattern, &text) && !allows(&format!("{pattern}b"), &text));
    }

    #[test]
    fn an_argument_with_an_unknown_output_is_compared_up_to_that_output() {
        assert!(allows("get --id /hostedzone/*", "get --id $ZONE"));
        assert!(allows("https://a.example/*", "https://a.example/$PAGE"));
        assert!(!allows("https://a.example/*", "https://b.example/$PAGE"));
        assert!(!allows("get --id *", "get --id '$ZONE'"), "a quoted dollar sign is no output");
    }

    #[test]
    fn the_suggested_pattern_allows_the_command_and_no_other() {
        for line in [r#"-c "SELECT * FROM t WHERE a = 'b'""#, "--exclude *.tmp --query 'a[0] | length(@)'", "'$1' ''"] {
            let pattern = suggest(&command_line::split(line).expect("words"));
            assert!(allows(&pattern, line), "{pattern}");
            assert!(!parse(&pattern).expect("a pattern").has_wildcard(), "{pattern}");
        }
        assert_eq!(suggest(&command_line::split("get --id $ID").expect("words")), "get --id *");
    }
}
