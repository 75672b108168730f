//! What S3 answers.

use quick_xml::Reader;
use quick_xml::escape::resolve_predefined_entity;
use quick_xml::events::Event;

/// S3's answers have five levels.
const DEPTH_MAX: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct Element {
    pub name: String,
    pub text: String,
    pub children: Vec<Element>,
}

impl Element {
    pub fn child(&self, name: &str) -> Option<&Self> {
        self.children.iter().find(|child| child.name == name)
    }

    /// The text of the child with that name.
    pub fn text_of(&self, name: &str) -> Option<&str> {
        self.child(name).map(|child| child.text.as_str())
    }
}

/// The root. `None` if the document is incomplete.
pub(crate) fn parse(body: &[u8]) -> Option<Element> {
    let mut reader = Reader::from_str(std::str::from_utf8(body).ok()?);
    let mut open: Vec<Element> = Vec::new();
    loop {
        let closed = match reader.read_event().ok()? {
            Event::Start(start) => {
                open.push(Element { name: start.local_name().as_ref().to_owned(), ..Element::default() });
                if open.len() > DEPTH_MAX {
                    return None;
                }
                continue;
            }
            Event::Empty(empty) => Element { name: empty.local_name().as_ref().to_owned(), ..Element::default() },
            Event::End(_) => open.pop()?,
            Event::Text(text) => {
                append(&mut open, &text);
                continue;
            }
            Event::CData(text) => {
                append(&mut open, &text);
                continue;
            }
            Event::GeneralRef(reference) => {
                append(&mut open, &entity(&reference.into_inner())?);
                continue;
            }
            Event::Eof => return None,
            Event::Decl(_) | Event::PI(_) | Event::Comment(_) | Event::DocType(_) => continue,
        };
        match open.last_mut() {
            Some(parent) => parent.children.push(closed),
            None => return Some(closed),
        }
    }
}

fn append(open: &mut [Element], text: &str) {
    if let Some(element) = open.last_mut() {
        element.text.push_str(text);
    }
}

fn entity(name: &str) -> Option<String> {
    let Some(code) = name.strip_prefix('#') else { return resolve_predefined_entity(name).map(str::to_owned) };
    let code = match code.strip_prefix('x') {
        Some(hex) => u32::from_str_radix(hex, 16).ok()?,
        None => code.parse().ok()?,
    };
    char::from_u32(code).map(String::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_read_with_its_entities_and_a_broken_one_is_none() {
        let body = "<?xml version=\"1.0\"?>\n<R xmlns=\"x\"><C><Key>a&amp;b</Key><ETag>&quot;1&#34;</ETag></C><C/></R>";
        let root = parse(body.as_bytes()).expect("well formed");
        assert_eq!((root.name.as_str(), root.children.len()), ("R", 2));
        assert_eq!(root.child("C").and_then(|one| one.text_of("Key")), Some("a&b"));
        assert_eq!(root.child("C").and_then(|one| one.text_of("ETag")), Some("\"1\""));
        for broken in ["", "<a>", "<a></b>", "text"] {
            assert!(parse(broken.as_bytes()).is_none(), "{broken}");
        }
    }
}
