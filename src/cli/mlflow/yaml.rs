//! Reads values from a YAML document by their path of keys, for MLflow's `MLmodel` file.
//!
//! The document stays a flat list of the parser's events, and a node is a slice of it. Nothing recurses and
//! aliases are not expanded, so a hostile file can neither overflow the stack nor expand without bound.

use embergrid_types::{Error, Result};
use saphyr_parser::{Event, Parser, ScalarStyle};

/// A parsed YAML document.
pub(super) struct Yaml<'a>(Vec<Event<'a>>);

impl<'a> Yaml<'a> {
    pub(super) fn parse(text: &'a str) -> Result<Self> {
        let mut events = Vec::new();
        for parsed in Parser::new_from_str(text) {
            match parsed.map_err(|error| Error::invalid(format!("invalid YAML: {error}")))?.0 {
                Event::StreamStart | Event::DocumentStart(_) => {}
                event => events.push(event),
            }
        }
        Ok(Yaml(events))
    }

    /// The scalar at a path of keys, unless it is null.
    pub(super) fn text(&self, path: &[&str]) -> Option<&str> {
        scalar(self.node(path)?)
    }

    /// The keys of the mapping at a path.
    pub(super) fn keys(&self, path: &[&str]) -> Vec<&str> {
        self.node(path).into_iter().flat_map(entries).filter_map(|(key, _)| scalar(key)).collect()
    }

    fn node(&self, path: &[&str]) -> Option<Node<'_>> {
        let root: Node<'_> = &self.0;
        path.iter()
            .try_fold(root, |node, name| Some(entries(node).find(|(key, _)| scalar(key) == Some(name))?.1))
    }
}

/// The events of a scalar, a sequence or a mapping.
type Node<'a> = &'a [Event<'a>];

fn scalar(node: Node<'_>) -> Option<&str> {
    match node {
        [Event::Scalar(text, ScalarStyle::Plain, ..)] if matches!(&**text, "" | "~" | "null") => None,
        [Event::Scalar(text, ..)] => Some(text),
        _ => None,
    }
}

/// The keys and values of a mapping; none for another node.
fn entries(node: Node<'_>) -> impl Iterator<Item = (Node<'_>, Node<'_>)> {
    let mut rest = if let [Event::MappingStart(..), rest @ ..] = node { rest } else { &[] };
    std::iter::from_fn(move || Some((take_node(&mut rest)?, take_node(&mut rest)?)))
}

/// Splits the first node, with all its children, off `events`. Returns `None` at the end of its parent.
fn take_node<'a>(events: &mut Node<'a>) -> Option<Node<'a>> {
    let mut depth = 0_usize;
    for (at, event) in events.iter().enumerate() {
        match event {
            Event::MappingStart(..) | Event::SequenceStart(..) => depth += 1,
            Event::MappingEnd | Event::SequenceEnd => depth = depth.checked_sub(1)?,
            _ => {}
        }
        if depth == 0 {
            return events.split_off(..=at);
        }
    }
    None
}
