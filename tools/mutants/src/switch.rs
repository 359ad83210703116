//! Mutant schemata: all mutants are compiled into one program, each behind a switch.
//!
//! The function that a mutant changes gets a first statement: if the environment names the mutant,
//! return what a changed copy of the body returns. The original stays below it, so mutants may
//! overlap, and an anchor may be any piece of text, also a part of an SQL statement.

use std::{cmp::Reverse, ops::Range};

use anyhow::{Context, Result, anyhow, bail, ensure};
use syn::visit::{self, Visit};

/// Names the active mutant. It does not begin with `ACEMQ_`: those configure the program.
pub(crate) const VARIABLE: &str = "MUTANT";

/// A statement to insert into a source file.
pub(crate) struct Switch {
    offset: usize,
    statement: String,
}

impl Switch {
    pub(crate) fn new(name: &str, source: &str, find: &str, replace: &str) -> Result<Self> {
        let anchor = locate(source, find)?;
        let mut search = InnermostBody { anchor: &anchor, body: None };
        search.visit_file(&syn::parse_file(source)?);
        let body = search.body.context("the anchor is not inside the body of a function")?;
        let changed =
            [&source[body.start..anchor.start], replace, &source[anchor.end..body.end]].concat();
        syn::parse_str::<syn::Block>(&changed)
            .map_err(|error| anyhow!("the changed function does not parse: {error}"))?;
        let is_on = format!("::std::env::var_os({VARIABLE:?}).is_some_and(|on| on == {name:?})");
        Ok(Self {
            offset: body.start + '{'.len_utf8(),
            statement: format!("\nif {is_on} {{ return {changed}; }}"),
        })
    }
}

/// Inserts switches into their source file.
pub(crate) fn insert(source: &mut Vec<u8>, mut switches: Vec<&Switch>) {
    switches.sort_by_key(|switch| Reverse(switch.offset));
    for switch in switches {
        source.splice(switch.offset..switch.offset, switch.statement.bytes());
    }
}

/// The unique position of an anchor. White space is ignored, so that it survives reformatting.
fn locate(source: &str, find: &str) -> Result<Range<usize>> {
    let anchor: Vec<u8> = find.bytes().filter(|byte| !byte.is_ascii_whitespace()).collect();
    ensure!(!anchor.is_empty(), "the anchor is empty");
    let (offsets, text): (Vec<usize>, Vec<u8>) =
        source.bytes().enumerate().filter(|(_, byte)| !byte.is_ascii_whitespace()).unzip();
    let starts: Vec<usize> =
        (0..text.len()).filter(|&at| text[at..].starts_with(&anchor)).collect();
    let [start] = starts[..] else { bail!("`{find}` matches {} times, not once", starts.len()) };
    Ok(offsets[start]..offsets[start + anchor.len() - 1] + 1)
}

/// Finds the function or `async` block around an anchor. Two copies of an `async` block have two
/// types, so the switch has to be inside of it.
struct InnermostBody<'a> {
    anchor: &'a Range<usize>,
    body: Option<Range<usize>>,
}

impl InnermostBody<'_> {
    fn enter(&mut self, block: &syn::Block) {
        let braces: proc_macro2::Span = block.brace_token.span.join();
        let body = braces.byte_range();
        if body.start < self.anchor.start && self.anchor.end < body.end {
            self.body = Some(body);
            visit::visit_block(self, block);
        }
    }
}

impl Visit<'_> for InnermostBody<'_> {
    fn visit_item_fn(&mut self, function: &syn::ItemFn) {
        self.enter(&function.block);
    }

    fn visit_impl_item_fn(&mut self, method: &syn::ImplItemFn) {
        self.enter(&method.block);
    }

    fn visit_trait_item_fn(&mut self, method: &syn::TraitItemFn) {
        if let Some(block) = &method.default {
            self.enter(block);
        }
    }

    fn visit_expr_async(&mut self, future: &syn::ExprAsync) {
        self.enter(&future.block);
    }
}
