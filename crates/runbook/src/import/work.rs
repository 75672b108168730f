//! Sentences that tell a person to do something.

use super::chapters::Chapters;
use super::names::labelled;
use super::prose::{Kind, Phrase, Prose};

/// Verbs that begin an instruction.
const VERBS: &[&str] = &[
    "add",
    "adjust",
    "alert",
    "allow",
    "announce",
    "apply",
    "archive",
    "ask",
    "assign",
    "attach",
    "back",
    "backup",
    "build",
    "call",
    "cancel",
    "change",
    "check",
    "clean",
    "close",
    "collect",
    "communicate",
    "compare",
    "complete",
    "configure",
    "confirm",
    "connect",
    "contact",
    "copy",
    "create",
    "cut",
    "declare",
    "decommission",
    "define",
    "delete",
    "deploy",
    "destroy",
    "disable",
    "document",
    "drain",
    "enable",
    "ensure",
    "execute",
    "export",
    "fix",
    "freeze",
    "identify",
    "import",
    "increase",
    "inform",
    "initialize",
    "install",
    "investigate",
    "invoke",
    "keep",
    "launch",
    "log",
    "lower",
    "make",
    "measure",
    "merge",
    "migrate",
    "monitor",
    "move",
    "notify",
    "open",
    "pause",
    "perform",
    "point",
    "post",
    "prepare",
    "promote",
    "provision",
    "publish",
    "pull",
    "push",
    "raise",
    "re-enable",
    "re-test",
    "rebuild",
    "reduce",
    "remove",
    "replace",
    "reschedule",
    "resize",
    "restart",
    "restore",
    "resume",
    "revert",
    "review",
    "roll",
    "rotate",
    "run",
    "scale",
    "schedule",
    "send",
    "set",
    "share",
    "shift",
    "shut",
    "sign",
    "simulate",
    "start",
    "stop",
    "switch",
    "sync",
    "tag",
    "take",
    "tell",
    "test",
    "track",
    "trigger",
    "turn",
    "update",
    "upgrade",
    "upload",
    "validate",
    "verify",
    "wait",
    "warm",
    "watch",
    "write",
];
/// A paragraph that begins so, in bold type, is a point at which a person decides.
const DECISIONS: [&str; 10] = [
    "approval",
    "caution",
    "checkpoint",
    "decision",
    "gate",
    "go/no-go",
    "important",
    "sign-off",
    "validation checkpoint",
    "warning",
];

/// What is to be done, in the order of the document. Lists within a list belong to their item.
pub fn find(prose: &Prose, chapters: &Chapters<'_>) -> Vec<Phrase> {
    let mut work: Vec<Phrase> = Vec::new();
    let mut is_open = false;
    for phrase in &prose.phrases {
        if phrase.depth > 1 {
            if let Some(parent) = work.last_mut().filter(|_| is_open) {
                let is_first = parent.text.ends_with(':');
                parent.text.push_str(if is_first { " " } else { ", " });
                parent.text.push_str(&phrase.text);
            }
            continue;
        }
        is_open = match phrase.kind {
            Kind::Task => true,
            Kind::Paragraph => phrase.is_bold && is_decision(&phrase.text),
            Kind::Bullet | Kind::Number => {
                (is_instruction(prose, phrase.list) || is_phase(prose, phrase.line))
                    && !chapters.is_telling(phrase.line)
            }
        };
        work.extend(is_open.then(|| phrase.clone()));
    }
    work
}

fn is_decision(text: &str) -> bool {
    let text = text.to_lowercase();
    DECISIONS.iter().any(|word| text.starts_with(word))
}

/// `**Phase 2: Staging**` above a list.
fn is_phase(prose: &Prose, line: usize) -> bool {
    prose.heading(line).is_some_and(|heading| heading.level == 7 && labelled(&heading.text).0.is_some())
}

/// Does at least every second item of a list begin with a verb?
fn is_instruction(prose: &Prose, list: usize) -> bool {
    let items: Vec<&Phrase> = prose.phrases.iter().filter(|phrase| phrase.list == list && phrase.depth == 1).collect();
    items.iter().filter(|item| begins_with_verb(&item.text)).count() * 2 >= items.len()
}

pub fn begins_with_verb(text: &str) -> bool {
    let begins = |text: &str| {
        let first = text.split_whitespace().next().unwrap_or_default().trim_end_matches([':', ',']).to_lowercase();
        VERBS.contains(&first.as_str())
    };
    // `Immediate: Shift everything back`
    begins(text) || text.split_once(": ").is_some_and(|(_, rest)| begins(rest))
}
