//! Wraps long lines to the width of the terminal, keeping related text together.

use textwrap::{Options, WordSeparator, WrapAlgorithm, core::display_width};

/// Stands for a space at which a line is not broken.
pub const NO_BREAK_SPACE: &str = "\u{a0}";

/// Breaks lines that are longer than `width` between words. Continuation lines are aligned with the text, not with its
/// label. A command is never broken: it must work when pasted.
pub fn wrap_text(text: &str, width: usize) -> String {
    let mut out = String::with_capacity(text.len());
    for line in text.split_inclusive('\n') {
        let (line, end) = line.strip_suffix('\n').map_or((line, ""), |line| (line, "\n"));
        // A line with an arrow holds a remedy, often with a command. Let the terminal wrap it, so that it can be copied
        // whole.
        if display_width(line) <= width || line.trim_start().starts_with('→') {
            out.push_str(line);
        } else {
            out.push_str(&wrap_line(line, width).join("\n"));
        }
        out.push_str(end);
    }
    out
}

fn wrap_line(line: &str, width: usize) -> Vec<String> {
    let start = line.len() - line.trim_start_matches(' ').len();
    let (indent, rest) = line.split_at(start);
    let hanging = " ".repeat(hanging_indent(line, width));
    let options = Options::new(width)
        .initial_indent(indent)
        .subsequent_indent(&hanging)
        .break_words(false)
        .word_separator(WordSeparator::AsciiSpace)
        .word_splitter(textwrap::WordSplitter::NoHyphenation)
        .wrap_algorithm(WrapAlgorithm::FirstFit);
    let unbreakable = keep_commands_whole(rest);
    textwrap::wrap(&unbreakable, options).iter().map(|line| line.replace(NO_BREAK_SPACE, " ")).collect()
}

/// Where the further lines begin: below the value of `label   value`, else two further in than the line.
fn hanging_indent(line: &str, width: usize) -> usize {
    let start = line.chars().take_while(|char| *char == ' ').count();
    let label = line.trim_start_matches(' ');
    let value = label.split_once("  ").map(|(label, rest)| {
        let gap = 2 + rest.chars().take_while(|char| *char == ' ').count();
        start + display_width(label) + gap
    });
    value.filter(|value| *value <= width / 2).unwrap_or(start + 2)
}

/// Commands are in backquotes, or follow two spaces: `a new attempt:  meshctl run retry shop-g2`.
fn keep_commands_whole(text: &str) -> String {
    let non_breaking = |text: &str| text.replace(' ', NO_BREAK_SPACE);
    let parts = text.split('`').enumerate().map(|(nth, part)| match part.split_once("  meshctl ") {
        _ if nth % 2 == 1 => non_breaking(part),
        Some((before, command)) => {
            let (command, after) = command.split_at(command.find("  ").unwrap_or(command.len()));
            format!("{before}  {}{after}", non_breaking(&format!("meshctl {command}")))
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
        assert_eq!(wrap_text(text, 10), text);
        assert_eq!(wrap_text("one\n", 3), "one\n");
    }

    #[test]
    fn continuation_lines_align_with_the_value_or_indent_by_two() {
        let line = "  state    held because us-east-1 does not answer";
        assert_eq!(wrap_text(line, 36), "  state    held because us-east-1\n           does not answer");
        assert_eq!(
            wrap_text("  ✗ database: is no replica of anything", 24),
            "  ✗ database: is no\n    replica of anything"
        );
    }

    #[test]
    fn a_command_is_never_broken_since_it_must_work_when_pasted() {
        let text = "two people sign: `meshctl run approve shop-g2 --key FILE` and it goes on";
        let wrapped = wrap_text(text, 45);
        assert!(wrapped.contains("`meshctl run approve shop-g2 --key FILE`"), "{wrapped}");
        assert!(wrapped.lines().all(|line| display_width(line) <= 45), "{wrapped}");
        let listed = "    A new attempt at the proof:  meshctl run retry shop-g2 --timeout 30";
        assert!(
            wrap_text(listed, 45).contains("\n      meshctl run retry shop-g2 --timeout 30"),
            "{}",
            wrap_text(listed, 45)
        );
    }

    #[test]
    fn a_remediation_is_never_wrapped() {
        let remediation =
            "      → open it: aws rds modify-db-instance --region us-east-1 --db-instance-identifier shop";
        assert_eq!(wrap_text(remediation, 45), remediation);
    }

    #[test]
    fn color_codes_have_no_width() {
        let red = "\u{1b}[31merror:\u{1b}[0m no";
        assert_eq!(wrap_text(red, 9), red);
    }
}
