//! What a document says in words: headings, lists, paragraphs and tables, each with its line.

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use super::Said;

#[derive(Debug, Default)]
pub struct Prose {
    pub headings: Vec<Heading>,
    pub phrases: Vec<Phrase>,
    pub tables: Vec<Table>,
}

#[derive(Clone, Debug, Default)]
pub struct Heading {
    pub line: usize,
    /// 1 to 6; 7 is a paragraph in bold type above a list.
    pub level: usize,
    pub text: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Kind {
    #[default]
    Paragraph,
    Bullet,
    Number,
    /// `- [ ]`
    Task,
}

#[derive(Clone, Debug, Default)]
pub struct Phrase {
    pub line: usize,
    pub kind: Kind,
    pub text: String,
    /// Items of one list have the same number.
    pub list: usize,
    /// 1 in a list, 2 in a list of a list.
    pub depth: usize,
    /// Does it begin in bold type?
    pub is_bold: bool,
}

/// The first row is the heading.
#[derive(Clone, Debug, Default)]
pub struct Table {
    pub rows: Vec<Vec<Cell>>,
}

#[derive(Clone, Debug, Default)]
pub struct Cell {
    pub said: Said,
    /// What stands in it as code.
    pub codes: Vec<String>,
}

impl Prose {
    /// The heading that a line stands under.
    pub fn heading(&self, line: usize) -> Option<&Heading> {
        self.headings.iter().rev().find(|heading| heading.line <= line)
    }

    /// The headings around a line, outermost first.
    pub fn above(&self, line: usize) -> Vec<&Heading> {
        let mut around: Vec<&Heading> = Vec::new();
        for heading in self.headings.iter().rev().filter(|heading| heading.line <= line) {
            if around.last().is_none_or(|inner| heading.level < inner.level) {
                around.push(heading);
            }
        }
        around.reverse();
        around
    }
}

#[derive(Default)]
struct Reading {
    prose: Prose,
    /// Numbers of the lists around.
    lists: Vec<(usize, bool)>,
    /// The phrases of the items around.
    items: Vec<usize>,
    list_count: usize,
    is_code: bool,
    heading: Option<Heading>,
    /// Nothing stands between the last paragraph and this.
    is_after_paragraph: bool,
    paragraph: Option<usize>,
    table: Option<Table>,
    cell: Option<Cell>,
}

pub fn read(text: &str) -> Prose {
    let starts: Vec<usize> = std::iter::once(0).chain(text.match_indices('\n').map(|(at, _)| at + 1)).collect();
    let mut reading = Reading::default();
    for (event, range) in Parser::new_ext(text, Options::ENABLE_TABLES).into_offset_iter() {
        reading.take(event, starts.partition_point(|start| *start <= range.start));
    }
    reading.prose.phrases.iter_mut().for_each(tidy);
    reading.prose.phrases.retain(|phrase| !phrase.text.is_empty());
    reading.prose
}

impl Reading {
    fn take(&mut self, event: Event<'_>, line: usize) {
        let is_after_paragraph =
            std::mem::replace(&mut self.is_after_paragraph, matches!(event, Event::End(TagEnd::Paragraph)));
        #[expect(clippy::wildcard_enum_match_arm, reason = "other Markdown is ignored")]
        match event {
            Event::Start(Tag::Heading { level, .. }) => {
                self.heading = Some(Heading { line, level: level as usize, text: String::new() });
            }
            Event::End(TagEnd::Heading(_)) => {
                let heading = self.heading.take().map(|heading| Heading { text: plain(&heading.text), ..heading });
                self.prose.headings.extend(heading);
            }
            Event::Start(Tag::CodeBlock(_)) => self.is_code = true,
            Event::End(TagEnd::CodeBlock) => self.is_code = false,
            Event::Start(Tag::List(first)) => {
                if is_after_paragraph {
                    self.lead();
                }
                self.list_count += 1;
                self.lists.push((self.list_count, first.is_some()));
            }
            Event::End(TagEnd::List(_)) => drop(self.lists.pop()),
            Event::Start(Tag::Item) => {
                let (list, is_numbered) = self.lists.last().copied().unwrap_or_default();
                let kind = if is_numbered { Kind::Number } else { Kind::Bullet };
                self.items.push(self.prose.phrases.len());
                let depth = self.lists.len();
                self.prose.phrases.push(Phrase { line, kind, list, depth, ..Phrase::default() });
            }
            Event::End(TagEnd::Item) => drop(self.items.pop()),
            Event::Start(Tag::Paragraph) if self.items.is_empty() => {
                self.paragraph = Some(self.prose.phrases.len());
                self.prose.phrases.push(Phrase { line, ..Phrase::default() });
            }
            Event::End(TagEnd::Paragraph) => self.paragraph = None,
            Event::Start(Tag::Strong) => {
                let last = self.items.last().copied().or(self.paragraph);
                if let Some(phrase) = last.and_then(|last| self.prose.phrases.get_mut(last)) {
                    phrase.is_bold |= phrase.text.is_empty();
                }
            }
            Event::Start(Tag::Table(_)) => self.table = Some(Table::default()),
            Event::End(TagEnd::Table) => self.prose.tables.extend(self.table.take()),
            Event::Start(Tag::TableHead | Tag::TableRow) => {
                self.table.iter_mut().for_each(|table| table.rows.push(Vec::new()));
            }
            Event::Start(Tag::TableCell) => {
                self.cell = Some(Cell { said: Said { text: String::new(), line }, codes: Vec::new() });
            }
            Event::End(TagEnd::TableCell) => {
                let row = self.table.as_mut().and_then(|table| table.rows.last_mut());
                row.into_iter().for_each(|row| row.extend(self.cell.take()));
            }
            Event::Text(piece) => self.text(&piece, false),
            Event::Code(piece) => self.text(&piece, true),
            Event::SoftBreak | Event::HardBreak => self.text(" ", false),
            _ => {}
        }
    }

    fn text(&mut self, piece: &str, is_code: bool) {
        if self.is_code {
            return;
        }
        if let Some(heading) = &mut self.heading {
            heading.text.push_str(piece);
        } else if let Some(cell) = &mut self.cell {
            cell.said.text.push_str(piece);
            cell.codes.extend(is_code.then(|| piece.to_owned()));
        } else if let Some(phrase) =
            self.items.last().copied().or(self.paragraph).and_then(|last| self.prose.phrases.get_mut(last))
        {
            phrase.text.push_str(piece);
        }
    }

    /// A paragraph in bold type above a list is its heading.
    fn lead(&mut self) {
        let is_lead = |phrase: &mut Phrase| phrase.kind == Kind::Paragraph && phrase.is_bold;
        if self.items.is_empty()
            && let Some(lead) = self.prose.phrases.pop_if(is_lead)
        {
            self.prose.headings.push(Heading { line: lead.line, level: 7, text: plain(&lead.text) });
        }
    }
}

/// Without the picture before it and the colon behind it.
fn plain(text: &str) -> String {
    let begins = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '`' | '"' | '(');
    let text = text.find(begins).and_then(|at| text.get(at..)).unwrap_or_default();
    text.trim().trim_end_matches(':').to_owned()
}

fn tidy(phrase: &mut Phrase) {
    let text = phrase.text.trim();
    let boxes = ["[ ]", "[x]", "[X]"];
    let task = boxes.iter().find_map(|mark| text.strip_prefix(mark)).filter(|_| phrase.kind != Kind::Paragraph);
    if task.is_some() {
        phrase.kind = Kind::Task;
    }
    phrase.text = task.unwrap_or(text).split_whitespace().collect::<Vec<_>>().join(" ");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_keep_their_line_and_bold_text_above_a_list_is_a_heading() {
        let prose = read(
            "# \u{1f4cb} Move\n\n**Phase 1: Look** (Week 1)\n- [ ] Call `a`\n- Watch:\n  - Errors\n\n**Check**: it runs\n",
        );
        let headings: Vec<_> = prose.headings.iter().map(|one| (one.line, one.level, one.text.as_str())).collect();
        assert_eq!(headings, [(1, 1, "Move"), (3, 7, "Phase 1: Look (Week 1)")]);
        let phrases: Vec<_> =
            prose.phrases.iter().map(|one| (one.line, one.kind, one.depth, one.text.as_str())).collect();
        let expected = [
            (4, Kind::Task, 1, "Call a"),
            (5, Kind::Bullet, 1, "Watch:"),
            (6, Kind::Bullet, 2, "Errors"),
            (8, Kind::Paragraph, 0, "Check: it runs"),
        ];
        assert_eq!(phrases, expected);
        assert_eq!(prose.above(6).len(), 2);
    }

    #[test]
    fn a_table_has_its_cells_with_what_is_code_in_them() {
        let prose = read("| a | b |\n|---|---|\n| RDS | `x` (writer) |\n");
        let cell = &prose.tables[0].rows[1][1];
        assert_eq!(
            (cell.said.text.as_str(), cell.said.line, cell.codes.as_slice()),
            ("x (writer)", 3, &["x".to_owned()][..])
        );
    }
}
