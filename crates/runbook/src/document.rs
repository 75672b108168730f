//! The sections of a Markdown document, and the shell scripts in its code blocks.

use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag, TagEnd};

use crate::shell;

/// Code blocks with these languages hold commands.
const SHELLS: [&str; 9] = ["bash", "console", "ksh", "sh", "shell", "shell-session", "shellsession", "terminal", "zsh"];
/// A block without a language is assumed to hold commands if a line begins with one of these.
const PROGRAMS: [&str; 4] = ["aws ", "curl ", "kubectl ", "terraform "];
/// What a transcript puts before a command.
const PROMPTS: [&str; 2] = ["$ ", "% "];
/// Anything longer is not a command: output was mistaken for its continuation.
const COMMAND_BYTES_MAX: usize = 10_000;
/// A heading with one of these words begins another procedure: nobody carries it out after the one before it.
const ASIDE: [&str; 14] = [
    "alternative",
    "appendix",
    "common error",
    "common issue",
    "example",
    "fail back",
    "failback",
    "faq",
    "known issue",
    "option ",
    "revert",
    "roll back",
    "rollback",
    "troubleshoot",
];

#[derive(Debug, Default)]
pub struct Document<'a> {
    pub lines: Vec<&'a str>,
    /// The first is what stands before any heading.
    pub sections: Vec<Section>,
    pub blocks: Vec<Block>,
}

#[derive(Debug, Default)]
pub struct Section {
    pub title: String,
    /// From 1; 0 is what stands before any heading.
    pub level: usize,
    /// Which sections are carried out in one go: the numbers of the procedures around this one, outermost first.
    pub procedure: Vec<usize>,
}

/// A script, and where it stands.
#[derive(Debug, Default)]
pub struct Block {
    pub text: String,
    /// The document's line of each line of the text, from 1.
    pub lines: Vec<usize>,
    pub section: usize,
}

impl Block {
    /// The document's line of a byte of the text.
    pub fn line(&self, at: usize) -> usize {
        let before = self.text.bytes().take(at).filter(|byte| *byte == b'\n').count();
        self.lines.get(before).or(self.lines.last()).copied().unwrap_or(1)
    }

    /// Does it name a program whose commands are checked?
    pub fn is_of_interest(&self) -> bool {
        PROGRAMS.iter().any(|program| self.text.contains(program))
    }
}

impl Section {
    /// Is one of them carried out within the other's procedure?
    pub fn belongs_with(&self, other: &Self) -> bool {
        self.procedure.starts_with(&other.procedure) || other.procedure.starts_with(&self.procedure)
    }
}

pub fn read(text: &str) -> Document<'_> {
    let mut document =
        Document { lines: text.lines().collect(), sections: vec![Section::default()], blocks: Vec::new() };
    let starts: Vec<usize> = std::iter::once(0).chain(text.match_indices('\n').map(|(at, _)| at + 1)).collect();
    let line_of = |at: usize| starts.partition_point(|start| *start <= at);
    let mut title: Option<Section> = None;
    let mut code: Option<(bool, Block)> = None;
    for (event, range) in Parser::new_ext(text, Options::ENABLE_TABLES).into_offset_iter() {
        #[expect(clippy::wildcard_enum_match_arm, reason = "other Markdown is ignored")]
        match event {
            Event::Start(Tag::Heading { level, .. }) => {
                title = Some(Section { level: level as usize, ..Section::default() });
            }
            Event::End(TagEnd::Heading(_)) => document.sections.extend(title.take()),
            Event::Start(Tag::CodeBlock(kind)) => {
                code = is_shell(&kind)
                    .map(|sure| (sure, Block { section: document.sections.len() - 1, ..Block::default() }));
            }
            Event::End(TagEnd::CodeBlock) => document.blocks.extend(code.take().and_then(finish)),
            Event::Text(piece) | Event::Code(piece) => {
                if let Some((_, block)) = &mut code {
                    block.lines.extend((line_of(range.start)..).take(piece.matches('\n').count()));
                    block.text.push_str(&piece.replace('\r', ""));
                } else if let Some(section) = &mut title {
                    section.title.push_str(&piece);
                }
            }
            _ => {}
        }
    }
    number(&mut document.sections);
    document
}

/// `None`: it holds something else. `false`: it may hold commands.
fn is_shell(kind: &CodeBlockKind<'_>) -> Option<bool> {
    let CodeBlockKind::Fenced(info) = kind else { return Some(false) };
    let language = info.split([' ', ',', '{', '}']).find(|word| !word.is_empty()).unwrap_or_default();
    let language = language.trim_start_matches('.').to_ascii_lowercase();
    if language.is_empty() { Some(false) } else { SHELLS.contains(&language.as_str()).then_some(true) }
}

fn finish((is_sure, mut block): (bool, Block)) -> Option<Block> {
    let begins =
        |line: &str| PROGRAMS.iter().any(|program| prompted(line).unwrap_or(line).trim_start().starts_with(program));
    if !is_sure && !block.text.lines().any(begins) {
        return None;
    }
    if block.text.lines().any(|line| prompted(line).is_some()) {
        block.text = without_output(&block.text);
    }
    Some(block)
}

fn prompted(line: &str) -> Option<&str> {
    PROMPTS.iter().find_map(|prompt| line.trim_start().strip_prefix(prompt))
}

/// Extracts the commands of a transcript, each on its original line.
fn without_output(text: &str) -> String {
    let mut commands = String::new();
    // The command that may continue on the next line.
    let mut open = String::new();
    for line in text.lines() {
        let command = match prompted(line) {
            Some(command) => {
                open.clear();
                command
            }
            None if goes_on(&open) => line.strip_prefix("> ").unwrap_or(line),
            None => {
                open.clear();
                ""
            }
        };
        for text in [&mut open, &mut commands] {
            text.push_str(command);
            text.push('\n');
        }
    }
    commands
}

/// Does a backslash, an open quote or a here-document need another line?
fn goes_on(command: &str) -> bool {
    let is_begun = !command.trim().is_empty() && command.len() <= COMMAND_BYTES_MAX;
    is_begun && (command.trim_end().ends_with('\\') || shell::read(command).is_err())
}

/// Assigns each section to its procedure.
fn number(sections: &mut [Section]) {
    let mut open: Vec<(usize, usize)> = Vec::new();
    for (number, section) in sections.iter_mut().enumerate() {
        let title = section.title.to_lowercase();
        open.retain(|(level, _)| *level < section.level);
        // A second document in the same file, or a part that is read when something went wrong.
        if section.level == 1 || ASIDE.iter().any(|word| title.contains(word)) {
            open.push((section.level, number));
        }
        section.procedure = open.iter().map(|(_, number)| *number).collect();
    }
}
