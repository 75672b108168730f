//! Wraps long lines to the width of the terminal, keeping related text together.

use textwrap::{Options, WordSeparator, WrapAlgorithm, core::display_width};

/// Stands for a space at which a line is not broken.
pub const HARD_SPACE: &str = "\u{a0}";

/// Breaks lines that are longer than `width` between words. Continuation lines are aligned with the text, not with its
/// label. A command is never broken: it must work when pasted.
pub fn fold(text: &str, width: usize) -> String {
    let mut out = String::with_capacity(text.len());
    for line in text.split_inclusive('\n') {
        let (line, end) = line.strip_suffix('\n').map_or((line, ""), |line| (line, "\n"));
        // A line with an arrow holds a remedy, often with a command. Let the terminal wrap it, so that it can be copied
        // whole.
        if display_width(line) <= width || line.trim_start().starts_with('→') {
            out.push_str(line);
        } else {
            out.push_str(&wrap(line, width).join("\n"));
        }
        out.push_str(end);
    }
    out
}

fn wrap(line: &str, width: usize) -> Vec<String> {
    let start = line.len() - line.trim_start_matches(' ').len();
    let (indent, rest) = line.split_at(start);
    let hanging = " ".repeat(hanging(line, width));
    let options = Options::new(width)
        .initial_indent(indent)
        .subsequent_indent(&hanging)
        .break_words(false)
        .word_separator(WordSeparator::AsciiSpace)
        .word_splitter(textwrap::WordSplitter::NoHyphenation)
        .wrap_algorithm(WrapAlgorithm::FirstFit);
    let whole = keep_commands_whole(rest);
    textwrap::wrap(&whole, options).iter().map(|line| line.replace(HARD_SPACE, " ")).collect()
}

/// Where the further lines begin: below the value of `label   value`, else two further in than the line.
fn hanging(line: &str, width: usize) -> usize {
    let start = line.chars().take_while(|char| *char == ' ').count();
    let label = line.trim_start_matches(' ');
    let value = label.split_once("  ").map(|(label, rest)| {
        let gap = 2 + rest.chars().take_while(|char| *char == ' ').count();
        start + display_width(label) + gap
    });
    value.filter(|value| *value <= width / 2).unwrap_or(start + 2)
}

/// Commands stand in backquotes, or after two spaces: `a new attempt:  meshctl run retry maip-g2`.
fn keep_commands_whole(text: &str) -> String {
    let hard = |text: &str| text.replace(' ', HARD_SPACE);
    let parts = text.split('`').enumerate().map(|(nth, part)| match part.split_once("  meshctl ") {
        _ if nth % 2 == 1 => hard(part),
        Some((before, command)) => {
            let (command, after) = command.split_at(command.find("  ").unwrap_or(command.len()));
            format!("{before}  {}{after}", hard(&format!("meshctl {command}")))
        }
        None => part.to_owned(),
    });
    parts.collect::<Vec<_>>().join("`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_that_fits_stays_as_it_is() {
        let text = "  a  b\n\nlast";
        assert_eq!(fold(text, 10), text);
        assert_eq!(fold("one\n", 3), "one\n");
    }

    #[test]
    fn further_lines_stand_below_the_value_of_a_label_and_else_two_further_in() {
        let line = "  state    held because us-east-1 does not answer";
        assert_eq!(fold(line, 36), "  state    held because us-east-1\n           does not answer");
        assert_eq!(fold("  ✗ database: is no replica of anything", 24), "  ✗ database: is no\n    replica of anything");
    }

    #[test]
    fn a_command_is_never_broken_since_it_must_work_when_pasted() {
        let text = "two people sign: `meshctl run approve maip-g2 --key FILE` and it goes on";
        let folded = fold(text, 45);
        assert!(folded.contains("`meshctl run approve maip-g2 --key FILE`"), "{folded}");
        assert!(folded.lines().all(|line| display_width(line) <= 45), "{folded}");
        let listed = "    A new attempt at the proof:  meshctl run retry maip-g2 --timeout 30";
        assert!(fold(listed, 45).contains("\n      meshctl run retry maip-g2 --timeout 30"), "{}", fold(listed, 45));
    }

    #[test]
    fn what_mends_a_finding_can_be_copied_whole() {
        let mend = "      → open it: aws rds modify-db-instance --region us-east-1 --db-instance-identifier maip";
        assert_eq!(fold(mend, 45), mend);
    }

    #[test]
    fn colours_take_no_room() {
        let red = "\u{1b}[31merror:\u{1b}[0m no";
        assert_eq!(fold(red, 9), red);
    }
}
