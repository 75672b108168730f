//! A line difference of two texts, for the question "what would this apply change?".

use std::time::Duration;

use similar::{ChangeTag, TextDiff};

use crate::output::TextStyle;

/// Lines of context around a change.
const CONTEXT: usize = 3;
/// After this time the rest of the difference is approximated: it stays correct, but may be longer than necessary.
const DIFF_TIMEOUT: Duration = Duration::from_secs(1);

/// The difference with a little context; empty if the texts have the same lines.
pub fn render(old: &str, new: &str, style: TextStyle) -> String {
    let (old, new): (Vec<&str>, Vec<&str>) = (old.lines().collect(), new.lines().collect());
    let diff = TextDiff::configure().timeout(DIFF_TIMEOUT).diff_slices(&old, &new);
    let mut lines = Vec::new();
    for group in diff.grouped_ops(CONTEXT) {
        if group.first().is_some_and(|first| first.old_range().start > 0) {
            lines.push(style.dim("  …"));
        }
        lines.extend(group.iter().flat_map(|operation| diff.iter_changes(operation)).map(|change| {
            let line = change.value();
            match change.tag() {
                ChangeTag::Equal => format!("  {line}"),
                ChangeTag::Delete => style.red(&format!("- {line}")),
                ChangeTag::Insert => style.green(&format!("+ {line}")),
            }
        }));
    }
    lines.into_iter().map(|line| line + "\n").collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_texts_have_no_difference() {
        assert_eq!(render("a\nb\n", "a\nb\n", TextStyle::PLAIN), "");
        assert_eq!(render("", "", TextStyle::PLAIN), "");
    }

    #[test]
    fn a_changed_line_is_shown_with_its_neighbours_only() {
        let old: String = (1..=20).map(|n| format!("line {n}\n")).collect();
        let new = old.replace("line 10\n", "line ten\n");
        let expected = "  …\n  line 7\n  line 8\n  line 9\n- line 10\n+ line ten\n  line 11\n  line 12\n  line 13\n";
        assert_eq!(render(&old, &new, TextStyle::PLAIN), expected);
    }
}
