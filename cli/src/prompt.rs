//! Questions before something changes. Without a terminal and without `--yes` the answer is no.

use std::io::{BufRead, IsTerminal, Write};

use crate::failure::Failure;

/// Longest answer that is read.
const ANSWER_LEN_MAX: u64 = 256;

/// Asks for one of `accepted`. `what` completes "refusing to … without being asked to".
pub fn confirm(question: &str, accepted: &[&str], yes: bool, what: &str) -> Result<(), Failure> {
    if yes {
        return Ok(());
    }
    let stdin = std::io::stdin();
    if !stdin.is_terminal() {
        return Err(no_terminal(what));
    }
    let mut stderr = std::io::stderr();
    let _ = write!(stderr, "{question} ");
    let _ = stderr.flush();
    decide(&mut stdin.lock(), accepted)
}

/// Asks for a short text. `option` names the way to give it without a terminal.
pub fn ask(question: &str, option: &str) -> Result<String, Failure> {
    let stdin = std::io::stdin();
    if !stdin.is_terminal() {
        return Err(Failure::usage(format!("{question} standard input is not a terminal")).hint(option));
    }
    let mut stderr = std::io::stderr();
    let _ = write!(stderr, "{question} ");
    let _ = stderr.flush();
    line(&mut stdin.lock())
}

fn no_terminal(what: &str) -> Failure {
    Failure::usage(format!("refusing to {what}: standard input is not a terminal"))
        .hint("review the plan first, then run the command with --yes")
}

fn decide(input: &mut dyn BufRead, accepted: &[&str]) -> Result<(), Failure> {
    if accepted.contains(&line(input)?.as_str()) {
        return Ok(());
    }
    Err(Failure::refused("not confirmed; nothing was changed"))
}

fn line(input: &mut dyn BufRead) -> Result<String, Failure> {
    let mut answer = String::new();
    let mut limited = std::io::Read::take(input, ANSWER_LEN_MAX);
    limited.read_line(&mut answer).map_err(|error| Failure::usage(format!("cannot read the answer: {error}")))?;
    Ok(answer.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exit::Exit;

    #[test]
    fn only_an_accepted_answer_is_a_yes() {
        let ask = |text: &str| decide(&mut text.as_bytes(), &["yes", "maip"]);
        assert!(ask("yes\n").is_ok());
        assert!(ask("  maip \n").is_ok());
        for no in ["", "\n", "y\n", "no\n", "YES\n", "yes please\n"] {
            assert_eq!(ask(no).expect_err("a no").exit, Exit::Refused, "{no:?}");
        }
    }

    #[test]
    fn without_a_terminal_the_answer_is_no_and_the_exit_code_says_usage() {
        let failure = no_terminal("start");
        assert_eq!(failure.exit, Exit::Usage);
        assert!(failure.hint.expect("a hint").contains("--yes"));
    }
}
