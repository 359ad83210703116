//! Distinguishes a wrapped list from a list with one item.
//!
//! acemq repeats a list's element. Jackson and .NET put the items inside one wrapper element. A
//! single element can be either, and only the item type tells which.

use serde::de::{DeserializeSeed, SeqAccess, Visitor};

use super::{Fault, document::Document};
use crate::codec::probe::{Kind, Target};

/// Whether the element could be a wrapper for some item type. Spares most documents the probe.
pub(super) fn may_wrap(document: &Document<'_>, element: usize) -> bool {
    let node = document.node(element);
    let Some(first) = document.elements(element).next() else {
        return document.is_null(element);
    };
    let same_name = |child| document.node(child).name == document.node(first).name;
    node.text.trim().is_empty()
        && (document.elements(element).all(same_name)
            || document.elements(element).all(|child| may_be_struct(document, child)))
}

/// Whether an element that [`may_wrap`] is a wrapper around items of this type.
pub(super) fn wraps(document: &Document<'_>, element: usize, item: Target) -> bool {
    let name = |node| document.node(node).name;
    let children = || document.elements(element);
    if children().next().is_none() {
        // acemq writes `[None]` as `<f/>`.
        return !item.optional && !matches!(item.kind, Kind::Any | Kind::Unit);
    }
    // Jackson names items after the list, .NET after their type.
    let has_item_name = |child| {
        name(child) == name(element)
            || item.name.is_some_and(|item_name| item_name.eq_ignore_ascii_case(name(child)))
    };
    let has_any =
        |node, names: &[&str]| document.children(node).any(|child| names.contains(&name(child)));
    match item.kind {
        Kind::Struct(fields) => {
            !has_any(element, fields)
                && children().all(|child| may_be_struct(document, child))
                && children().any(|child| has_item_name(child) || has_any(child, fields))
        }
        Kind::Enum(variants) => {
            let is_variant = |child| variants.contains(&document.node(child).text.trim());
            !has_any(element, variants)
                && children().any(|child| has_item_name(child) || is_variant(child))
        }
        // Any element is a valid single item of these types.
        Kind::Any | Kind::Map => false,
        _ => children().map(name).min() == children().map(name).max(),
    }
}

fn may_be_struct(document: &Document<'_>, element: usize) -> bool {
    document.children(element).next().is_some() || document.node(element).text.trim().is_empty()
}

/// Returns the item type of a list's visitor.
pub(super) fn item_type<'de>(visitor: impl Visitor<'de>) -> Target {
    let mut item = Target::default();
    // The list that this produces is empty and meaningless.
    let _ = visitor.visit_seq(Probe(&mut item));
    item
}

struct Probe<'a>(&'a mut Target);

impl<'de> SeqAccess<'de> for Probe<'_> {
    type Error = Fault;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, Fault> {
        *self.0 = Target::of(seed);
        Ok(None)
    }
}
