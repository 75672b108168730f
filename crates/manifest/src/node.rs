//! The YAML tree with places. Made from parser events, so that doubled keys, aliases and tags are seen and refused;
//! without aliases, the tree cannot be larger than its text.

use saphyr_parser::{Event, Parser, ScalarStyle};

use crate::diagnostic::Diagnostics;
use crate::location::SourceLocation;

/// Deepest nesting that is read. The deepest key of a manifest is at 8.
const DEPTH_MAX: usize = 32;

#[derive(Debug)]
pub(crate) struct Node {
    pub location: SourceLocation,
    pub data: NodeData,
}

#[derive(Debug)]
pub(crate) enum NodeData {
    /// `plain`: written without quotes, so that it may be a number, a boolean or nothing.
    Scalar {
        text: String,
        plain: bool,
    },
    List(Vec<Node>),
    Map(Vec<(MapKey, Node)>),
}

#[derive(Clone, Debug)]
pub(crate) struct MapKey {
    pub location: SourceLocation,
    pub text: String,
}

/// A collection that is not closed yet.
enum PartialNode {
    List { location: SourceLocation, items: Vec<Node> },
    Map { location: SourceLocation, entries: Vec<(MapKey, Node)>, key: Option<MapKey> },
}

/// Reads exactly one document.
pub(crate) fn load(yaml: &str, diagnostics: &mut Diagnostics) -> Option<Node> {
    let mut stack: Vec<PartialNode> = Vec::new();
    let mut root = None;
    for event in Parser::new_from_str(yaml) {
        let (event, span) = match event {
            Ok(event) => event,
            Err(error) => {
                let location = SourceLocation {
                    line: error.marker().line().max(1),
                    column: error.marker().col().saturating_add(1),
                };
                match tab_before(yaml, location.line) {
                    Some(tab) => diagnostics.add(tab, "", "a tab at the beginning of the line", "indent with spaces"),
                    None => {
                        diagnostics.add(
                            location,
                            "",
                            format!("not YAML: {}", error.info()),
                            "see the line and the one before it",
                        );
                    }
                }
                return None;
            }
        };
        let location = SourceLocation::from_span(span);
        #[expect(clippy::wildcard_enum_match_arm, reason = "the other events of the YAML parser are allowed")]
        let refusal = match &event {
            Event::Scalar(_, _, anchor, tag) => refused_extras(*anchor, tag.is_some()),
            Event::SequenceStart(anchor, tag) | Event::MappingStart(anchor, tag) => {
                refused_extras(*anchor, tag.is_some())
            }
            Event::Alias(_) => Some(("an alias", "write the value out: aliases are not read")),
            Event::DocumentStart(_) if root.is_some() => Some(("a second document", "one file holds one service")),
            _ => None,
        };
        if let Some((description, hint)) = refusal {
            diagnostics.add(location, "", description, hint);
            return None;
        }
        #[expect(clippy::wildcard_enum_match_arm, reason = "the other events of the YAML parser hold no data")]
        let done = match event {
            Event::Scalar(text, style, _, _) => {
                let data = NodeData::Scalar { text: text.into_owned(), plain: style == ScalarStyle::Plain };
                Some(Node { location, data })
            }
            Event::SequenceStart(..) => {
                stack.push(PartialNode::List { location, items: Vec::new() });
                None
            }
            Event::MappingStart(..) => {
                stack.push(PartialNode::Map { location, entries: Vec::new(), key: None });
                None
            }
            Event::SequenceEnd | Event::MappingEnd => stack.pop().map(finish),
            _ => None,
        };
        if stack.len() > DEPTH_MAX {
            diagnostics.add(location, "", format!("nested deeper than {DEPTH_MAX}"), "no key of a manifest is so deep");
            return None;
        }
        let Some(node) = done else { continue };
        match attach(&mut stack, node) {
            Ok(top) => root = top.or(root),
            Err(location) => {
                diagnostics.add(location, "", "a key that is a list or a map", "keys are plain words");
                return None;
            }
        }
    }
    if root.is_none() {
        diagnostics.add(SourceLocation::START, "", "the file is empty", "begin with `apiVersion: mesh/v1`");
    }
    root
}

/// The last tab in an indentation up to this line. YAML forbids such tabs, but the errors of the parser never mention
/// them.
fn tab_before(yaml: &str, line: usize) -> Option<SourceLocation> {
    let tab = |(line, text): (usize, &str)| {
        let indent = text.chars().take_while(|char| matches!(char, ' ' | '\t'));
        indent.zip(1..).find(|(char, _)| *char == '\t').map(|(_, column)| SourceLocation { line, column })
    };
    (1..).zip(yaml.lines()).take(line).filter_map(tab).last()
}

fn refused_extras(anchor: usize, tagged: bool) -> Option<(&'static str, &'static str)> {
    match (anchor, tagged) {
        (_, true) => Some(("a tag", "drop it: the type follows from the key")),
        (0, false) => None,
        (_, false) => Some(("an anchor", "drop it: anchors and aliases are not read")),
    }
}

fn finish(partial: PartialNode) -> Node {
    match partial {
        PartialNode::List { location, items } => Node { location, data: NodeData::List(items) },
        PartialNode::Map { location, entries, key: _ } => Node { location, data: NodeData::Map(entries) },
    }
}

/// Puts a finished node where it belongs: the root if nothing is open. Refuses a collection as key.
fn attach(stack: &mut [PartialNode], node: Node) -> Result<Option<Node>, SourceLocation> {
    match stack.last_mut() {
        None => return Ok(Some(node)),
        Some(PartialNode::List { items, .. }) => items.push(node),
        Some(PartialNode::Map { entries, key, .. }) => match (key.take(), node.data) {
            (Some(key), data) => entries.push((key, Node { location: node.location, data })),
            (None, NodeData::Scalar { text, .. }) => *key = Some(MapKey { location: node.location, text }),
            (None, NodeData::List(_) | NodeData::Map(_)) => return Err(node.location),
        },
    }
    Ok(None)
}
