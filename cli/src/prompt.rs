//! Confirmation prompts. Without a terminal and without `--yes`, the command is refused.

use std::io::{BufRead, IsTerminal, Write};

use crate::failure::Failure;

/// Longest answer that is read.
const ANSWER_LEN_MAX: u64 = 256;

/// Prompts for one of `accepted`. `action` completes "refusing to …".
pub fn confirm(question: &str, accepted: &[&str], yes: bool, action: &str) -> Result<(), Failure> {
    if yes {
        return Ok(());
    }
    let stdin = std::io::stdin();
    if !stdin.is_terminal() {
        return Err(no_terminal(action));
    }
    let mut stderr = std::io::stderr();
    let _ = write!(stderr, "{question} ");
    let _ = stderr.flush();
    check_answer(&mut stdin.lock(), accepted)
}

/// Asks for a short text. `option` names the way to give it without a terminal.
pub fn read_input(question: &str, option: &str) -> Result<String, Failure> {
    let stdin = std::io::stdin();
    if !stdin.is_terminal() {
        return Err(Failure::usage(format!("{question} standard input is not a terminal")).hint(option));
    }
    let mut stderr = std::io::stderr();
    let _ = write!(stderr, "{question} ");
    let _ = stderr.flush();
    read_line(&mut stdin.lock())
}

fn no_terminal(action: &str) -> Failure {
    Failure::usage(format!("refusing to {action}: standard input is not a terminal"))
        .hint("review the plan first, then run the command with --yes")
}

fn check_answer(input: &mut dyn BufRead, accepted: &[&str]) -> Result<(), Failure> {
    if accepted.contains(&read_line(input)?.as_str()) {
        return Ok(());
    }
    Err(Failure::refused("not confirmed; nothing was changed"))
}

fn read_line(input: &mut dyn BufRead) -> Result<String, Failure> {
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
        let respond = |text: &str| check_answer(&mut text.as_bytes(), &["yes", "shop"]);
        assert!(respond("yes\n").is_ok());
        assert!(respond("  shop \n").is_ok());
        for no in ["", "\n", "y\n", "no\n", "YES\n", "yes please\n"] {
            assert_eq!(respond(no).expect_err("a no").exit, Exit::Refused, "{no:?}");
        }
    }

    #[test]
    fn confirmation_without_a_terminal_is_a_usage_error() {
        let failure = no_terminal("start");
        assert_eq!(failure.exit, Exit::Usage);
        assert!(failure.hint.expect("a hint").contains("--yes"));
    }
}
