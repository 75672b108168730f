//! Commands, pipelines, `if`, loops, functions, redirections.

use super::{Command, Compound, Item, Node, Part, Redirect, RedirectKind, Role, Script, Unread, Word, word};

/// Nobody nests deeper, and each level takes some of the stack.
const DEPTH_MAX: usize = 40;
/// They end a part of something; at the beginning of a command they are out of place.
const CLOSING: [&str; 8] = ["then", "elif", "else", "fi", "do", "done", "esac", "}"];

/// Reads a whole script.
pub fn read(text: &str) -> Result<Script, Unread> {
    Reader { text, at: 0, depth: 0, here: None, broken_at: None }.script(&[])
}

pub(super) struct Reader<'a> {
    pub(super) text: &'a str,
    pub(super) at: usize,
    depth: usize,
    /// After the line that ends here, the script continues there, after a here-document.
    here: Option<(usize, usize)>,
    broken_at: Option<usize>,
}

impl<'a> Reader<'a> {
    pub(super) fn rest(&self) -> &'a str {
        self.text.get(self.at..).unwrap_or_default()
    }

    pub(super) fn peek(&self) -> Option<char> {
        self.rest().chars().next()
    }

    pub(super) fn bump(&mut self) -> Option<char> {
        let letter = self.peek()?;
        self.at += letter.len_utf8();
        if let Some((end, next)) = self.here
            && letter == '\n'
            && self.at >= end
        {
            self.at = self.at.max(next);
            self.here = None;
        }
        Some(letter)
    }

    /// A reader of a part of the same text.
    pub(super) fn within(&self, start: usize, end: usize) -> Result<Self, Unread> {
        let depth = self.deeper()?;
        let text = self.text.get(..end).unwrap_or_default();
        Ok(Reader { text, at: start, depth, here: None, broken_at: None })
    }

    fn deeper(&self) -> Result<usize, Unread> {
        let depth = self.depth + 1;
        if depth > DEPTH_MAX { Err(self.unread("this is nested too deeply")) } else { Ok(depth) }
    }

    fn unread(&self, why: &'static str) -> Unread {
        Unread { at: self.at, why }
    }

    /// At a backslash: is the line continued? Also if blanks follow, which a person does not see and the shell does.
    pub(super) fn ends_line(&self) -> bool {
        let after = self.rest().get(1..).unwrap_or_default();
        let bare = after.trim_start_matches([' ', '\t']);
        bare.is_empty() || bare.starts_with('\n') || (bare.len() < after.len() && bare.starts_with('#'))
    }

    /// At such a backslash: goes to the next line.
    pub(super) fn goes_on(&mut self) {
        if self.rest().starts_with("\\ ") || self.rest().starts_with("\\\t") {
            self.broken_at.get_or_insert(self.at);
        }
        while self.bump().is_some_and(|letter| letter != '\n') {}
    }

    /// Goes past blanks, line continuations, and a comment.
    fn blanks(&mut self) {
        loop {
            match self.peek() {
                Some(' ' | '\t') => {
                    self.bump();
                }
                Some('\\') if self.ends_line() => self.goes_on(),
                Some('#') => self.at += self.rest().find('\n').unwrap_or(self.rest().len()),
                _ => return,
            }
        }
    }

    fn lines(&mut self) {
        self.blanks();
        while self.peek() == Some('\n') {
            self.bump();
            self.blanks();
        }
    }

    /// The unquoted letters up to the next blank or operator, without going there.
    fn upcoming(&self) -> &'a str {
        let rest = self.rest();
        let end = rest.find([' ', '\t', '\n', ';', '&', '|', '(', ')', '<', '>']).unwrap_or(rest.len());
        rest.get(..end).unwrap_or_default()
    }

    /// Commands up to one of these words, or to the end.
    pub(super) fn script(&mut self, ends: &[&str]) -> Result<Script, Unread> {
        let (start, before) = (self.at, self.depth);
        self.depth = self.deeper()?;
        let mut items = Vec::new();
        loop {
            self.lines();
            let is_end = |end: &&str| match *end {
                ")" | ";;" | ";&" => self.rest().starts_with(*end),
                word => self.upcoming() == word,
            };
            if self.rest().is_empty() || ends.iter().any(is_end) {
                break;
            }
            if self.peek() == Some(';') {
                self.bump();
                continue;
            }
            if self.peek() == Some(')') || CLOSING.contains(&self.upcoming()) {
                return Err(self.unread("this ends something that was not begun"));
            }
            let node = self.pipeline()?;
            self.blanks();
            let has_fallback = self.rest().starts_with("||");
            let is_checked = has_fallback || self.rest().starts_with("&&");
            self.at += if is_checked { 2 } else { usize::from(self.peek() == Some('&')) };
            items.push(Item { node, is_checked, has_fallback });
        }
        self.depth = before;
        Ok(Script { start, items })
    }

    fn pipeline(&mut self) -> Result<Node, Unread> {
        while matches!(self.upcoming(), "!" | "time") {
            self.at += self.upcoming().len();
            self.blanks();
        }
        let first = self.command()?;
        let mut nodes = vec![first];
        loop {
            self.blanks();
            if self.peek() != Some('|') || self.rest().starts_with("||") {
                break;
            }
            self.at += if self.rest().starts_with("|&") { 2 } else { 1 };
            self.lines();
            nodes.push(self.command()?);
        }
        if nodes.len() > 1 {
            return Ok(Node::Pipeline(nodes));
        }
        nodes.pop().ok_or(self.unread("a command is missing"))
    }

    fn command(&mut self) -> Result<Node, Unread> {
        let word = self.upcoming();
        let compound = match word {
            "if" => self.branches()?,
            "while" | "until" => {
                self.at += word.len();
                let condition = self.script(&["do"])?;
                vec![(Role::Condition, condition), (Role::Loop, self.block("do", &["done"])?)]
            }
            "for" | "select" => return self.each(word),
            "case" => self.cases()?,
            "{" => vec![(Role::Group, self.block("{", &["}"])?)],
            "function" => {
                self.at += word.len();
                self.blanks();
                let name = self.upcoming().to_owned();
                self.at += name.len();
                return self.function(name);
            }
            "[[" => return self.test(),
            "" if self.rest().starts_with("((") => {
                let start = self.at;
                self.arithmetic()?;
                // Its exit code can decide what comes next.
                let name = Part::Text { text: "((".to_owned(), is_quoted: true, at: start };
                let words = vec![Word { start, parts: vec![name] }];
                return Ok(Node::Command(Command { start, end: self.at, words, ..Command::default() }));
            }
            "" if self.peek() == Some('(') => {
                self.bump();
                let script = self.script(&[")"])?;
                self.expect(")")?;
                vec![(Role::Subshell, script)]
            }
            _ => return self.simple(),
        };
        self.compound(compound, None)
    }

    fn compound(&mut self, parts: Vec<(Role, Script)>, each: Option<(String, Vec<Word>)>) -> Result<Node, Unread> {
        let mut redirects = Vec::new();
        self.blanks();
        while let Some(redirect) = self.redirect()? {
            redirects.push(redirect);
            self.blanks();
        }
        Ok(Node::Compound(Compound { parts, redirects, each }))
    }

    fn expect(&mut self, word: &str) -> Result<(), Unread> {
        self.lines();
        if !self.rest().starts_with(word) {
            return Err(self.unread("something before this is not finished"));
        }
        self.at += word.len();
        Ok(())
    }

    /// `do … done` and the like. Goes past the last word, unless there are several that it can end with.
    fn block(&mut self, begin: &str, ends: &[&str]) -> Result<Script, Unread> {
        self.expect(begin)?;
        let script = self.script(ends)?;
        if let [end] = ends {
            self.expect(end)?;
        }
        Ok(script)
    }

    /// At `if`.
    fn branches(&mut self) -> Result<Vec<(Role, Script)>, Unread> {
        let mut parts = Vec::new();
        loop {
            self.at += self.upcoming().len();
            parts.push((Role::Condition, self.script(&["then"])?));
            parts.push((Role::Branch, self.block("then", &["elif", "else", "fi"])?));
            match self.upcoming() {
                "elif" => {}
                "else" => {
                    parts.push((Role::Branch, self.block("else", &["fi"])?));
                    return Ok(parts);
                }
                _ => {
                    self.expect("fi")?;
                    return Ok(parts);
                }
            }
        }
    }

    fn each(&mut self, word: &str) -> Result<Node, Unread> {
        self.at += word.len();
        self.blanks();
        let mut each = None;
        if self.rest().starts_with("((") {
            self.arithmetic()?;
        } else {
            let name = self.name();
            self.lines();
            let mut words = Vec::new();
            if self.upcoming() == "in" {
                self.at += 2;
                self.blanks();
                while let Some(word) = self.word()? {
                    words.push(word);
                    self.blanks();
                }
            }
            each = Some((name, words));
        }
        self.blanks();
        self.at += usize::from(self.peek() == Some(';'));
        let body = self.block("do", &["done"])?;
        self.compound(vec![(Role::Loop, body)], each)
    }

    fn cases(&mut self) -> Result<Vec<(Role, Script)>, Unread> {
        self.at += "case".len();
        self.blanks();
        self.word()?;
        self.expect("in")?;
        let mut parts = Vec::new();
        loop {
            self.lines();
            if self.upcoming() == "esac" {
                self.expect("esac")?;
                return Ok(parts);
            }
            let end = self.rest().find(')').ok_or(self.unread("this `case` has no `esac`"))?;
            self.at += end + 1;
            parts.push((Role::Branch, self.script(&[";;", ";&", "esac"])?));
            while matches!(self.peek(), Some(';' | '&')) {
                self.bump();
            }
        }
    }

    fn function(&mut self, name: String) -> Result<Node, Unread> {
        self.blanks();
        if self.peek() == Some('(') {
            self.bump();
            self.expect(")")?;
        }
        self.lines();
        self.depth = self.deeper()?;
        let start = self.at;
        let body = self.command()?;
        self.depth -= 1;
        let items = vec![Item { node: body, is_checked: false, has_fallback: false }];
        Ok(Node::Function { name, body: Script { start, items } })
    }

    /// `[[ … ]]`, in which operators are words.
    fn test(&mut self) -> Result<Node, Unread> {
        let start = self.at;
        let mut words = Vec::new();
        loop {
            self.lines();
            let is_end = self.upcoming() == "]]";
            match self.word()? {
                Some(word) => words.push(word),
                None => {
                    let at = self.at;
                    let letter = self.bump().ok_or(Unread { at: start, why: "this `[[` has no `]]`" })?;
                    let part = Part::Text { text: letter.to_string(), is_quoted: true, at };
                    words.push(Word { start: at, parts: vec![part] });
                }
            }
            if is_end {
                return Ok(Node::Command(Command { start, end: self.at, words, ..Command::default() }));
            }
        }
    }

    fn simple(&mut self) -> Result<Node, Unread> {
        let mut command = Command { start: self.at, ..Command::default() };
        let outer = self.broken_at.take();
        loop {
            self.blanks();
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
                    [.., _] => self.list()?,
                    [] => return Err(self.unread("this parenthesis was not expected")),
                }
            } else {
                break;
            }
            command.end = self.at;
        }
        if command.end <= command.start {
            return Err(self.unread("a command was expected here"));
        }
        command.broken_at = std::mem::replace(&mut self.broken_at, outer);
        Ok(Node::Command(command))
    }

    /// At the `(` of an array.
    fn list(&mut self) -> Result<(), Unread> {
        self.bump();
        loop {
            self.lines();
            if self.word()?.is_none() {
                return self.expect(")");
            }
        }
    }

    fn assignment(&mut self) -> Result<Option<(String, Word)>, Unread> {
        let length = word::name_length(self.rest());
        let after = self.rest().get(length..).unwrap_or_default();
        let is_name = length > 0 && !self.rest().starts_with(|letter: char| letter.is_ascii_digit());
        let equals = if after.starts_with("+=") { 2 } else { usize::from(after.starts_with('=')) };
        if !is_name || equals == 0 {
            return Ok(None);
        }
        let name = self.name();
        self.at += equals;
        let start = self.at;
        if self.peek() == Some('(') {
            self.list()?;
            return Ok(Some((name, Word { start, parts: vec![Part::Unknown] })));
        }
        let mut value = self.word()?.unwrap_or(Word { start, parts: Vec::new() });
        if equals == 2 {
            value.parts.insert(0, Part::Unknown);
        }
        Ok(Some((name, value)))
    }

    fn redirect(&mut self) -> Result<Option<Redirect>, Unread> {
        let digits = self.rest().len() - self.rest().trim_start_matches(|letter: char| letter.is_ascii_digit()).len();
        let after = self.rest().get(digits..).unwrap_or_default();
        let operators = ["&>>", "&>", "<<<", "<<-", "<<", "<&", "<>", "<", ">>", ">&", ">|", ">"];
        let Some(operator) = operators.into_iter().find(|operator| after.starts_with(operator)) else {
            return Ok(None);
        };
        let is_word = matches!(operator, "<" | ">") && (after.starts_with("<(") || after.starts_with(">("));
        if is_word || (operator == "<" && self.is_placeholder(digits)) {
            return Ok(None);
        }
        self.at += digits + operator.len();
        self.blanks();
        if operator.starts_with("<<") && operator != "<<<" {
            return self.here(operator == "<<-").map(Some);
        }
        let kind = match operator {
            "<<<" => RedirectKind::Here,
            "<" | "<>" => RedirectKind::Read,
            "<&" | ">&" => RedirectKind::Copy,
            _ => RedirectKind::Write,
        };
        let target = self.word()?.ok_or(self.unread("a file name is missing after the redirection"))?;
        Ok(Some(Redirect { kind, target }))
    }

    fn is_placeholder(&self, digits: usize) -> bool {
        digits == 0 && word::placeholder(self.rest()).is_some()
    }

    /// After `<<`: the lines up to the one that is the given word.
    fn here(&mut self, is_indented: bool) -> Result<Redirect, Unread> {
        let at = self.at;
        let word = self.word()?.ok_or(self.unread("the word that ends the here-document is missing"))?;
        let mut is_literal = false;
        let mut mark = String::new();
        for part in &word.parts {
            if let Part::Text { text, is_quoted, .. } = part {
                is_literal |= is_quoted;
                mark.push_str(text);
            }
        }
        let start = match self.here {
            Some((_, next)) => next,
            None => self.at + self.rest().find('\n').ok_or(Unread { at, why: "this here-document is empty" })? + 1,
        };
        let mut end = start;
        let body = self.text.get(start..).unwrap_or_default();
        for line in body.split_inclusive('\n') {
            let bare = line.trim_end_matches('\n');
            let bare = if is_indented { bare.trim_start_matches('\t') } else { bare };
            if mark == bare {
                let first = self.here.map_or(start, |(first, _)| first);
                self.here = Some((first, end + line.len()));
                let text = self.text.get(start..end).unwrap_or_default().to_owned();
                let mut parts = vec![Part::Text { text, is_quoted: true, at: start }];
                if !is_literal {
                    parts.clear();
                    self.within(start, end)?.expandable(None, &mut parts)?;
                }
                return Ok(Redirect { kind: RedirectKind::Here, target: Word { start, parts } });
            }
            end += line.len();
        }
        Err(Unread { at, why: "this here-document is never ended" })
    }
}
