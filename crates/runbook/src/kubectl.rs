//! Parses a command as `kubectl` does.

use crate::session::Value;
use crate::words::{Phrases, is_one_of};

/// The flags of kubectl 1.34 that take no value, of the commands that select objects. Any other flag is assumed to take one.
const SWITCHES: Phrases = "-A|-R|-i|-it|-t|-w|--all|--all-containers|--all-namespaces|--delete-emptydir-data|\
    --disable-eviction|--follow|--force|--ignore-daemonsets|--ignore-not-found|--insecure-skip-tls-verify|--no-headers|--now|\
    --overwrite|--previous|--recursive|--show-labels|--timestamps|--wait|--watch";

/// A command of `kubectl`.
pub struct Kubectl<'a> {
    /// The words that belong to no flag, beginning with the verb.
    pub arguments: Vec<&'a Value>,
    /// Their names, with dashes.
    flags: Vec<&'a str>,
}

impl<'a> Kubectl<'a> {
    /// `words`: those after the name of the program.
    pub fn parse(words: &'a [Value]) -> Self {
        let mut command = Self { arguments: Vec::new(), flags: Vec::new() };
        let mut words = words.iter().take_while(|word| !word.is("--"));
        while let Some(word) = words.next() {
            let text = word.raw();
            if !text.starts_with('-') {
                command.arguments.push(word);
                continue;
            }
            // The value can be attached: `--namespace=web`, `-nweb`.
            let name = if text.starts_with("--") { text.split('=').next() } else { text.get(..2) }.unwrap_or(text);
            command.flags.push(name);
            if name == text && !is_one_of(name, SWITCHES) {
                words.next();
            }
        }
        command
    }

    pub fn verb(&self) -> &str {
        self.arguments.first().map_or("", |verb| verb.raw())
    }

    pub fn has(&self, flags: Phrases) -> bool {
        self.flags.iter().any(|flag| is_one_of(flag, flags))
    }
}
