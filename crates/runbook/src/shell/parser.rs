//! Commands, pipelines, `if`, loops, functions, redirections.

use super::{
    BlockRole, Command, Compound, Item, Node, ParseError, Redirect, RedirectKind, Script, Word, WordPart, word,
};

/// Nobody nests deeper, and each level takes some of the stack.
const DEPTH_MAX: usize = 40;
/// Keywords that end a block; they are invalid at the start of a command.
const TERMINATORS: [&str; 8] = ["then", "elif", "else", "fi", "do", "done", "esac", "}"];

/// Reads a whole script.
pub fn parse(text: &str) -> Result<Script, ParseError> {
    Parser { text, offset: 0, depth: 0, here_document: None, broken_at: None }.script(&[])
}

pub(super) struct Parser<'a> {
    pub(super) text: &'a str,
    pub(super) offset: usize,
    depth: usize,
    /// After the line that ends here, the script continues there, after a here-document.
    here_document: Option<(usize, usize)>,
    broken_at: Option<usize>,
}

impl<'a> Parser<'a> {
    pub(super) fn rest(&self) -> &'a str {
        self.text.get(self.offset..).unwrap_or_default()
    }

    pub(super) fn peek(&self) -> Option<char> {
        self.rest().chars().next()
    }

    pub(super) fn bump(&mut self) -> Option<char> {
        let character = self.peek()?;
        self.offset += character.len_utf8();
        if let Some((end, next)) = self.here_document
            && character == '\n'
            && self.offset >= end
        {
            self.offset = self.offset.max(next);
            self.here_document = None;
        }
        Some(character)
    }

    /// A reader of a part of the same text.
    pub(super) fn sub_parser(&self, start: usize, end: usize) -> Result<Self, ParseError> {
        let depth = self.nested_depth()?;
        let text = self.text.get(..end).unwrap_or_default();
        Ok(Parser { text, offset: start, depth, here_document: None, broken_at: None })
    }

    fn nested_depth(&self) -> Result<usize, ParseError> {
        let depth = self.depth + 1;
        if depth > DEPTH_MAX { Err(self.error("this is nested too deeply")) } else { Ok(depth) }
    }

    fn error(&self, reason: &'static str) -> ParseError {
        ParseError { offset: self.offset, reason }
    }

    /// At a backslash: is the line continued? Also if blanks follow, which a person does not see and the shell does.
    pub(super) fn is_line_continuation(&self) -> bool {
        let after = self.rest().get(1..).unwrap_or_default();
        let bare = after.trim_start_matches([' ', '\t']);
        bare.is_empty() || bare.starts_with('\n') || (bare.len() < after.len() && bare.starts_with('#'))
    }

    /// At such a backslash: goes to the next line.
    pub(super) fn skip_line_continuation(&mut self) {
        if self.rest().starts_with("\\ ") || self.rest().starts_with("\\\t") {
            self.broken_at.get_or_insert(self.offset);
        }
        while self.bump().is_some_and(|character| character != '\n') {}
    }

    /// Goes past blanks, line continuations, and a comment.
    fn skip_blanks(&mut self) {
        loop {
            match self.peek() {
                Some(' ' | '\t') => {
                    self.bump();
                }
                Some('\\') if self.is_line_continuation() => self.skip_line_continuation(),
                Some('#') => self.offset += self.rest().find('\n').unwrap_or(self.rest().len()),
                _ => return,
            }
        }
    }

    fn skip_newlines(&mut self) {
        self.skip_blanks();
        while self.peek() == Some('\n') {
            self.bump();
            self.skip_blanks();
        }
    }

    /// The unquoted characters up to the next blank or operator, without going there.
    fn peek_word(&self) -> &'a str {
        let rest = self.rest();
        let end = rest.find([' ', '\t', '\n', ';', '&', '|', '(', ')', '<', '>']).unwrap_or(rest.len());
        rest.get(..end).unwrap_or_default()
    }

    /// Commands up to one of these words, or to the end.
    pub(super) fn script(&mut self, ends: &[&str]) -> Result<Script, ParseError> {
        let (start, before) = (self.offset, self.depth);
        self.depth = self.nested_depth()?;
        let mut items = Vec::new();
        loop {
            self.skip_newlines();
            let is_end = |end: &&str| match *end {
                ")" | ";;" | ";&" => self.rest().starts_with(*end),
                word => self.peek_word() == word,
            };
            if self.rest().is_empty() || ends.iter().any(is_end) {
                break;
            }
            if self.peek() == Some(';') {
                self.bump();
                continue;
            }
            if self.peek() == Some(')') || TERMINATORS.contains(&self.peek_word()) {
                return Err(self.error("this closes a block that was not opened"));
            }
            let node = self.pipeline()?;
            self.skip_blanks();
            let has_fallback = self.rest().starts_with("||");
            let is_checked = has_fallback || self.rest().starts_with("&&");
            self.offset += if is_checked { 2 } else { usize::from(self.peek() == Some('&')) };
            items.push(Item { node, is_checked, has_fallback });
        }
        self.depth = before;
        Ok(Script { start, items })
    }

    fn pipeline(&mut self) -> Result<Node, ParseError> {
        while matches!(self.peek_word(), "!" | "time") {
            self.offset += self.peek_word().len();
            self.skip_blanks();
        }
        let first = self.command()?;
        let mut nodes = vec![first];
        loop {
            self.skip_blanks();
            if self.peek() != Some('|') || self.rest().starts_with("||") {
                break;
            }
            self.offset += if self.rest().starts_with("|&") { 2 } else { 1 };
            self.skip_newlines();
            nodes.push(self.command()?);
        }
        if nodes.len() > 1 {
            return Ok(Node::Pipeline(nodes));
        }
        nodes.pop().ok_or(self.error("a command is missing"))
    }

    fn command(&mut self) -> Result<Node, ParseError> {
        let word = self.peek_word();
        let compound = match word {
            "if" => self.branches()?,
            "while" | "until" => {
                self.offset += word.len();
                let condition = self.script(&["do"])?;
                vec![(BlockRole::Condition, condition), (BlockRole::Loop, self.block("do", &["done"])?)]
            }
            "for" | "select" => return self.for_loop(word),
            "case" => self.cases()?,
            "{" => vec![(BlockRole::Group, self.block("{", &["}"])?)],
            "function" => {
                self.offset += word.len();
                self.skip_blanks();
                let name = self.peek_word().to_owned();
                self.offset += name.len();
                return self.function(name);
            }
            "[[" => return self.test(),
            "" if self.rest().starts_with("((") => {
                let start = self.offset;
                self.arithmetic()?;
                // Its exit code can decide what comes next.
                let name = WordPart::Text { text: "((".to_owned(), is_quoted: true, offset: start };
                let words = vec![Word { start, parts: vec![name] }];
                return Ok(Node::Command(Command { start, end: self.offset, words, ..Command::default() }));
            }
            "" if self.peek() == Some('(') => {
                self.bump();
                let script = self.script(&[")"])?;
                self.expect(")")?;
                vec![(BlockRole::Subshell, script)]
            }
            _ => return self.simple_command(),
        };
        self.compound(compound, None)
    }

    fn compound(
        &mut self,
        parts: Vec<(BlockRole, Script)>,
        for_each: Option<(String, Vec<Word>)>,
    ) -> Result<Node, ParseError> {
        let mut redirects = Vec::new();
        self.skip_blanks();
        while let Some(redirect) = self.redirect()? {
            redirects.push(redirect);
            self.skip_blanks();
        }
        Ok(Node::Compound(Compound { parts, redirects, for_each }))
    }

    fn expect(&mut self, word: &str) -> Result<(), ParseError> {
        self.skip_newlines();
        if !self.rest().starts_with(word) {
            return Err(self.error("an earlier block is not closed"));
        }
        self.offset += word.len();
        Ok(())
    }

    /// `do … done` and the like. Goes past the last word, unless there are several that it can end with.
    fn block(&mut self, begin: &str, ends: &[&str]) -> Result<Script, ParseError> {
        self.expect(begin)?;
        let script = self.script(ends)?;
        if let [end] = ends {
            self.expect(end)?;
        }
        Ok(script)
    }

    /// At `if`.
    fn branches(&mut self) -> Result<Vec<(BlockRole, Script)>, ParseError> {
        let mut parts = Vec::new();
        loop {
            self.offset += self.peek_word().len();
            parts.push((BlockRole::Condition, self.script(&["then"])?));
            parts.push((BlockRole::Branch, self.block("then", &["elif", "else", "fi"])?));
            match self.peek_word() {
                "elif" => {}
                "else" => {
                    parts.push((BlockRole::Branch, self.block("else", &["fi"])?));
                    return Ok(parts);
                }
                _ => {
                    self.expect("fi")?;
                    return Ok(parts);
                }
            }
        }
    }

    fn for_loop(&mut self, word: &str) -> Result<Node, ParseError> {
        self.offset += word.len();
        self.skip_blanks();
        let mut each = None;
        if self.rest().starts_with("((") {
            self.arithmetic()?;
        } else {
            let name = self.name();
            self.skip_newlines();
            let mut words = Vec::new();
            if self.peek_word() == "in" {
                self.offset += 2;
                self.skip_blanks();
                while let Some(word) = self.word()? {
                    words.push(word);
                    self.skip_blanks();
                }
            }
            each = Some((name, words));
        }
        self.skip_blanks();
        self.offset += usize::from(self.peek() == Some(';'));
        let body = self.block("do", &["done"])?;
        self.compound(vec![(BlockRole::Loop, body)], each)
    }

    fn cases(&mut self) -> Result<Vec<(BlockRole, Script)>, ParseError> {
        self.offset += "case".len();
        self.skip_blanks();
        self.word()?;
        self.expect("in")?;
        let mut parts = Vec::new();
        loop {
            self.skip_newlines();
            if self.peek_word() == "esac" {
                self.expect("esac")?;
                return Ok(parts);
            }
            let end = self.rest().find(')').ok_or(self.error("this `case` has no `esac`"))?;
            self.offset += end + 1;
            parts.push((BlockRole::Branch, self.script(&[";;", ";&", "esac"])?));
            while matches!(self.peek(), Some(';' | '&')) {
                self.bump();
            }
        }
    }

    fn function(&mut self, name: String) -> Result<Node, ParseError> {
        self.skip_blanks();
        if self.peek() == Some('(') {
            self.bump();
            self.expect(")")?;
        }
        self.skip_newlines();
        self.depth = self.nested_depth()?;
        let start = self.offset;
        let body = self.command()?;
        self.depth -= 1;
        let items = vec![Item { node: body, is_checked: false, has_fallback: false }];
        Ok(Node::Function { name, body: Script { start, items } })
    }

    /// `[[ … ]]`, in which operators are words.
    fn test(&mut self) -> Result<Node, ParseError> {
        let start = self.offset;
        let mut words = Vec::new();
        loop {
            self.skip_newlines();
            let is_end = self.peek_word() == "]]";
            match self.word()? {
                Some(word) => words.push(word),
                None => {
                    let offset = self.offset;
                    let character = self.bump().ok_or(ParseError { offset: start, reason: "this `[[` has no `]]`" })?;
                    let part = WordPart::Text { text: character.to_string(), is_quoted: true, offset };
                    words.push(Word { start: offset, parts: vec![part] });
                }
            }
            if is_end {
                return Ok(Node::Command(Command { start, end: self.offset, words, ..Command::default() }));
            }
        }
    }

    fn simple_command(&mut self) -> Result<Node, ParseError> {
        let mut command = Command { start: self.offset, ..Command::default() };
        let outer = self.broken_at.take();
        loop {
            self.skip_blanks();
            if let Some(redirect) = self.redirect()? {
                command.redirects.push(redirect);
            } else if command.words.is_empty()
                && let Some(assignment) = self.assignment()?
            {
                command.assignments.push(assignment);
            } else if let Some(word) = self.word()? {
                command.words.push(word);
            } else if self.peek() == Some('(') {
                match command.words.as_slice() {
                    [name] if name.keyword().is_some() => {
                        return self.function(name.keyword().unwrap_or_default().to_owned());
                    }
                    // The array of `declare -a names=(…)`.
                    [.., _] => self.skip_array()?,
                    [] => return Err(self.error("this parenthesis was not expected")),
                }
            } else {
                break;
            }
            command.end = self.offset;
        }
        if command.end <= command.start {
            return Err(self.error("a command was expected here"));
        }
        command.broken_at = std::mem::replace(&mut self.broken_at, outer);
        Ok(Node::Command(command))
    }

    /// At the `(` of an array.
    fn skip_array(&mut self) -> Result<(), ParseError> {
        self.bump();
        loop {
            self.skip_newlines();
            if self.word()?.is_none() {
                return self.expect(")");
            }
        }
    }

    fn assignment(&mut self) -> Result<Option<(String, Word)>, ParseError> {
        let length = word::name_length(self.rest());
        let after = self.rest().get(length..).unwrap_or_default();
        let is_name = length > 0 && !self.rest().starts_with(|character: char| character.is_ascii_digit());
        let equals = if after.starts_with("+=") { 2 } else { usize::from(after.starts_with('=')) };
        if !is_name || equals == 0 {
            return Ok(None);
        }
        let name = self.name();
        self.offset += equals;
        let start = self.offset;
        if self.peek() == Some('(') {
            self.skip_array()?;
            return Ok(Some((name, Word { start, parts: vec![WordPart::Unknown] })));
        }
        let mut value = self.word()?.unwrap_or(Word { start, parts: Vec::new() });
        if equals == 2 {
            value.parts.insert(0, WordPart::Unknown);
        }
        Ok(Some((name, value)))
    }

    fn redirect(&mut self) -> Result<Option<Redirect>, ParseError> {
        let digits =
            self.rest().len() - self.rest().trim_start_matches(|character: char| character.is_ascii_digit()).len();
        let after = self.rest().get(digits..).unwrap_or_default();
        let operators = ["&>>", "&>", "<<<", "<<-", "<<", "<&", "<>", "<", ">>", ">&", ">|", ">"];
        let Some(operator) = operators.into_iter().find(|operator| after.starts_with(operator)) else {
            return Ok(None);
        };
        let is_word = matches!(operator, "<" | ">") && (after.starts_with("<(") || after.starts_with(">("));
        if is_word || (operator == "<" && self.is_placeholder(digits)) {
            return Ok(None);
        }
        self.offset += digits + operator.len();
        self.skip_blanks();
        if operator.starts_with("<<") && operator != "<<<" {
            return self.here_document(operator == "<<-").map(Some);
        }
        let kind = match operator {
            "<<<" => RedirectKind::HereDocument,
            "<" | "<>" => RedirectKind::Read,
            "<&" | ">&" => RedirectKind::Duplicate,
            _ => RedirectKind::Write,
        };
        let target = self.word()?.ok_or(self.error("a file name is missing after the redirection"))?;
        Ok(Some(Redirect { kind, target }))
    }

    fn is_placeholder(&self, digits: usize) -> bool {
        digits == 0 && word::placeholder(self.rest()).is_some()
    }

    /// After `<<`: the lines up to the one that is the given word.
    fn here_document(&mut self, is_indented: bool) -> Result<Redirect, ParseError> {
        let offset = self.offset;
        let word = self.word()?.ok_or(self.error("the word that ends the here-document is missing"))?;
        let mut is_literal = false;
        let mut delimiter = String::new();
        for part in &word.parts {
            if let WordPart::Text { text, is_quoted, .. } = part {
                is_literal |= is_quoted;
                delimiter.push_str(text);
            }
        }
        let start = match self.here_document {
            Some((_, next)) => next,
            None => {
                self.offset
                    + self.rest().find('\n').ok_or(ParseError { offset, reason: "this here-document is empty" })?
                    + 1
            }
        };
        let mut end = start;
        let body = self.text.get(start..).unwrap_or_default();
        for line in body.split_inclusive('\n') {
            let bare = line.trim_end_matches('\n');
            let bare = if is_indented { bare.trim_start_matches('\t') } else { bare };
            if delimiter == bare {
                let first = self.here_document.map_or(start, |(first, _)| first);
                self.here_document = Some((first, end + line.len()));
                let text = self.text.get(start..end).unwrap_or_default().to_owned();
                let mut parts = vec![WordPart::Text { text, is_quoted: true, offset: start }];
                if !is_literal {
                    parts.clear();
                    self.sub_parser(start, end)?.expandable(None, &mut parts)?;
                }
                return Ok(Redirect { kind: RedirectKind::HereDocument, target: Word { start, parts } });
            }
            end += line.len();
        }
        Err(ParseError { offset, reason: "this here-document is never ended" })
    }
}
