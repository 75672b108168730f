//! A Markdown document or a shell script: its outline, its prose, and its blocks of commands.

mod outline;

use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag, TagEnd};

use crate::shell;
use crate::words::{Phrases, is_one_of};
use outline::{COMMENT_LEVEL, LABEL_LEVEL, Outline};
pub use outline::{FAILBACKS, SectionKind};

/// The programs whose commands are checked.
pub const PROGRAMS: Phrases = "aws|curl|kubectl|psql|terraform";
const INTERPRETERS: Phrases = "ash|bash|dash|ksh|sh|zsh";
/// Code blocks with these languages hold commands.
const SHELLS: [&str; 9] = ["bash", "console", "ksh", "sh", "shell", "shell-session", "shellsession", "terminal", "zsh"];
/// What a transcript puts before a command.
const PROMPTS: [&str; 2] = ["$ ", "% "];
/// Anything longer is not a command: output was mistaken for its continuation.
const COMMAND_BYTES_MAX: usize = 10_000;

#[derive(Debug)]
pub struct Document<'a> {
    pub lines: Vec<&'a str>,
    pub outline: Outline,
    /// Headings, text and comments, in their order.
    pub prose: Vec<Paragraph>,
    pub blocks: Vec<Block>,
    is_script: bool,
}

#[derive(Debug)]
pub struct Paragraph {
    /// From 1.
    pub line: usize,
    pub text: String,
}

/// What a line of the document is.
#[derive(Clone)]
enum Line {
    Text,
    Heading { level: usize, title: String },
    Shell,
    OtherCode,
}

/// A script, and its position in the document.
#[derive(Debug, Default)]
pub struct Block {
    pub text: String,
    /// The document's line of each line of the text, from 1.
    pub lines: Vec<usize>,
}

impl Block {
    /// The document's line of a byte of the text.
    pub fn line(&self, at: usize) -> usize {
        let before = self.text.bytes().take(at).filter(|byte| *byte == b'\n').count();
        self.lines.get(before).or(self.lines.last()).copied().unwrap_or(1)
    }

    /// Does it name a program whose commands are checked?
    pub fn has_checked_program(&self) -> bool {
        self.text.split(|character: char| !character.is_ascii_alphanumeric()).any(|word| is_one_of(word, PROGRAMS))
    }
}

impl<'a> Document<'a> {
    /// Is it Markdown in which nothing looks like a command, such as a checklist?
    pub fn is_only_prose(&self) -> bool {
        let has_heading = self.outline.get(1).is_some();
        !self.is_script && has_heading && !self.lines.iter().any(|line| is_command(line) && line.contains(" -"))
    }

    /// `kinds` has an entry for each line.
    fn new(text: &'a str, kinds: &[Line], blocks: Vec<Block>, is_script: bool) -> Self {
        let lines: Vec<&str> = text.lines().collect();
        let (mut outline, mut prose) = (Outline::new(), Vec::<Paragraph>::new());
        let (mut was_prose, mut was_shell) = (false, false);
        for (line, (raw, kind)) in (1..).zip(lines.iter().zip(kinds)) {
            if std::mem::replace(&mut was_shell, matches!(kind, Line::Shell)) && !was_shell {
                outline.close(line, COMMENT_LEVEL);
            }
            let text = match kind {
                Line::Heading { level, title } => {
                    outline.record_heading(line, *level, title);
                    was_prose = false;
                    title
                }
                Line::Text => {
                    outline.record_text(line, LABEL_LEVEL, raw.trim());
                    raw.trim()
                }
                Line::Shell => {
                    // An indented comment is within a function or a branch, and ends with it.
                    if raw.starts_with('#') {
                        outline.record_text(line, COMMENT_LEVEL, raw);
                    }
                    raw.trim().strip_prefix('#').filter(|text| !text.starts_with('!')).unwrap_or_default().trim()
                }
                Line::OtherCode => "",
            };
            match prose.last_mut().filter(|_| was_prose && text.starts_with(char::is_alphabetic)) {
                Some(paragraph) => {
                    paragraph.text.push_str(if text.starts_with(char::is_lowercase) { " " } else { ". " });
                    paragraph.text.push_str(text);
                }
                None if text.is_empty() => {}
                None => prose.push(Paragraph { line, text: text.to_owned() }),
            }
            was_prose = !text.is_empty() && !matches!(kind, Line::Heading { .. });
        }
        Self { lines, outline, prose, blocks, is_script }
    }
}

pub fn parse(text: &str) -> Document<'_> {
    let text = text.trim_start_matches('\u{feff}');
    if is_script(text) { parse_script(text) } else { parse_markdown(text) }
}

/// A script for another interpreter than a shell has no blocks.
pub fn parse_script(text: &str) -> Document<'_> {
    let text = text.trim_start_matches('\u{feff}');
    let count = text.lines().count();
    let is_shell =
        interpreter(text).is_none_or(|line| line.split([' ', '/']).any(|word| is_one_of(word, INTERPRETERS)));
    let block = is_shell.then(|| Block { text: text.replace('\r', ""), lines: (1..=count).collect() });
    Document::new(text, &vec![Line::Shell; count], block.into_iter().collect(), true)
}

/// The rest of the `#!` line.
fn interpreter(text: &str) -> Option<&str> {
    text.trim_start().strip_prefix("#!")?.lines().next()
}

/// Without `#!`, a script has no fenced code, and has shell code where Markdown would have text.
fn is_script(text: &str) -> bool {
    let is_fence = |line: &str| ["```", "~~~"].iter().any(|fence| line.trim_start().starts_with(fence));
    let is_code = |line: &str| {
        let first = line.split(' ').next().unwrap_or_default();
        let is_assignment = first.split_once('=').is_some_and(|(name, _)| shell::is_name(name));
        is_assignment
            || first.ends_with("()")
            || is_one_of(first, PROGRAMS)
            || is_one_of(first, "done|esac|export|fi|set|}")
    };
    // Prose rarely parses as a script, and neither does a script with a syntax error.
    let is_certain = |line: &str| is_one_of(line.trim_end(), "esac|fi") || line.starts_with("set -");
    let is_shell = || text.lines().any(is_certain) || (text.lines().any(is_code) && shell::parse(text).is_ok());
    interpreter(text).is_some() || (!text.lines().any(is_fence) && is_shell())
}

fn parse_markdown(text: &str) -> Document<'_> {
    let starts: Vec<usize> = std::iter::once(0).chain(text.match_indices('\n').map(|(at, _)| at + 1)).collect();
    let line_of = |at: usize| starts.partition_point(|start| *start <= at);
    let mut kinds = vec![Line::Text; starts.len()];
    let mut set_kind = |line: usize, kind: Line| {
        if let Some(slot) = kinds.get_mut(line.saturating_sub(1)) {
            *slot = kind;
        }
    };
    let mut blocks = Vec::new();
    let mut title: Option<String> = None;
    let mut code: Option<(bool, Block)> = None;
    for (event, range) in Parser::new_ext(text, Options::ENABLE_TABLES).into_offset_iter() {
        #[expect(clippy::wildcard_enum_match_arm, reason = "other Markdown is ignored")]
        match event {
            Event::Start(Tag::Heading { .. }) => title = Some(String::new()),
            Event::End(TagEnd::Heading(level)) => {
                let title = title.take().unwrap_or_default();
                set_kind(line_of(range.start), Line::Heading { level: level as usize, title });
            }
            Event::Start(Tag::CodeBlock(kind)) => {
                (line_of(range.start)..=line_of(range.end.saturating_sub(1)))
                    .for_each(|line| set_kind(line, Line::OtherCode));
                code = is_shell(&kind).map(|sure| (sure, Block::default()));
            }
            Event::End(TagEnd::CodeBlock) => {
                if let Some(block) = code.take().and_then(finish) {
                    block.lines.iter().for_each(|line| set_kind(*line, Line::Shell));
                    blocks.push(block);
                }
            }
            Event::Text(piece) | Event::Code(piece) => {
                if let Some((_, block)) = &mut code {
                    block.lines.extend((line_of(range.start)..).take(piece.matches('\n').count()));
                    block.text.push_str(&piece.replace('\r', ""));
                } else if let Some(title) = &mut title {
                    title.push_str(&piece);
                }
            }
            _ => {}
        }
    }
    Document::new(text, &kinds, blocks, false)
}

/// Does the line begin with a checked program, after any prompt and assignments?
fn is_command(line: &str) -> bool {
    let mut words = strip_prompt(line).unwrap_or(line).split_whitespace().skip_while(|word| word.contains('='));
    words.next().is_some_and(|program| is_one_of(program, PROGRAMS)) && words.next().is_some()
}

/// `None`: it holds something else. `false`: it may hold commands.
fn is_shell(kind: &CodeBlockKind<'_>) -> Option<bool> {
    let CodeBlockKind::Fenced(info) = kind else { return Some(false) };
    let language = info.split([' ', ',', '{', '}']).find(|word| !word.is_empty()).unwrap_or_default();
    let language = language.trim_start_matches('.').to_ascii_lowercase();
    if language.is_empty() { Some(false) } else { SHELLS.contains(&language.as_str()).then_some(true) }
}

fn finish((is_sure, mut block): (bool, Block)) -> Option<Block> {
    if !is_sure && !block.text.lines().any(is_command) {
        return None;
    }
    if block.text.lines().any(|line| strip_prompt(line).is_some()) {
        block.text = without_output(&block.text);
    }
    Some(block)
}

fn strip_prompt(line: &str) -> Option<&str> {
    PROMPTS.iter().find_map(|prompt| line.trim_start().strip_prefix(prompt))
}

/// Extracts the commands of a transcript, each on its original line.
fn without_output(text: &str) -> String {
    let mut commands = String::new();
    // The command that may continue on the next line.
    let mut pending = String::new();
    for line in text.lines() {
        let command = match strip_prompt(line) {
            Some(command) => {
                pending.clear();
                command
            }
            None if is_incomplete(&pending) => line.strip_prefix("> ").unwrap_or(line),
            None => {
                pending.clear();
                ""
            }
        };
        for text in [&mut pending, &mut commands] {
            text.push_str(command);
            text.push('\n');
        }
    }
    commands
}

/// Does a backslash, an open quote or a here-document need another line?
fn is_incomplete(command: &str) -> bool {
    let is_started = !command.trim().is_empty() && command.len() <= COMMAND_BYTES_MAX;
    is_started && (command.trim_end().ends_with('\\') || shell::parse(command).is_err())
}
