//! Splits a command line into options and other words, as getopt does: `-fsS`, `-m5`, `--timeout=1m`, `--timeout 1m`.

/// An option: its long name, its letter if it has one, and whether it takes a value.
pub(super) type Known = (&'static str, Option<char>, bool);

#[derive(Debug, Default)]
pub(super) struct Given {
    /// By their long names, in the order of the command line. The value of a switch is empty.
    pub options: Vec<(&'static str, String)>,
    pub words: Vec<String>,
}

impl Given {
    /// An error names the option and never its value, which may be a secret.
    pub(super) fn read(arguments: &[String], known: &[Known]) -> Result<Self, String> {
        let mut given = Self::default();
        let mut rest = arguments.iter();
        while let Some(word) = rest.next() {
            if let Some(long) = word.strip_prefix("--") {
                given.options.push(long_option(long, known, &mut rest)?);
            } else if let Some(letters) = word.strip_prefix('-').filter(|letters| !letters.is_empty()) {
                given.read_letters(letters, known, &mut rest)?;
            } else {
                given.words.push(word.clone());
            }
        }
        Ok(given)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.last(name).is_some()
    }

    pub(super) fn last(&self, name: &str) -> Option<&str> {
        self.options.iter().rfind(|(option, _)| *option == name).map(|(_, value)| value.as_str())
    }

    pub(super) fn all(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.options.iter().filter(move |(option, _)| *option == name).map(|(_, value)| value.as_str())
    }

    fn read_letters(&mut self, letters: &str, known: &[Known], rest: &mut Rest<'_>) -> Result<(), String> {
        let mut letters = letters.chars();
        while let Some(letter) = letters.next() {
            let found = known.iter().find(|(_, short, _)| *short == Some(letter));
            let &(name, _, takes_value) = found.ok_or_else(|| format!("the option -{letter} is not supported"))?;
            if takes_value {
                let joined = Some(letters.as_str()).filter(|joined| !joined.is_empty());
                self.options.push((name, value(name, joined, rest)?));
                break;
            }
            self.options.push((name, String::new()));
        }
        Ok(())
    }
}

type Rest<'a> = std::slice::Iter<'a, String>;

fn long_option(long: &str, known: &[Known], rest: &mut Rest<'_>) -> Result<(&'static str, String), String> {
    let (asked, joined) = long.split_once('=').map_or((long, None), |(name, value)| (name, Some(value)));
    // A switch may be listed with the one value that it supports, such as `watch=false`.
    match known.iter().find(|(name, _, takes_value)| *name == if *takes_value { asked } else { long }) {
        Some(&(name, _, true)) => Ok((name, value(name, joined, rest)?)),
        Some(&(name, _, false)) => Ok((name, String::new())),
        None => Err(format!("the option --{asked}{} is not supported", if joined.is_some() { "=…" } else { "" })),
    }
}

fn value(name: &str, joined: Option<&str>, rest: &mut Rest<'_>) -> Result<String, String> {
    joined.map(str::to_owned).or_else(|| rest.next().cloned()).ok_or_else(|| format!("--{name} needs a value"))
}
