//! Matches the branches of a union to the variants of a Rust enum.
//!
//! A branch index has a meaning only in the writer's schema, which a consumer does not control.
//! Names therefore decide first, payload types second, and position only if neither contradicts it.

use std::mem::discriminant;

use super::layout::{Layout, Names, Shape, TypeId, unqualified};
use crate::codec::probe::{Kind, Target};

#[derive(Clone, Copy)]
pub(super) struct Union<'a> {
    pub(super) layout: &'a Layout,
    pub(super) branches: &'a [TypeId],
}

/// A variant's payload.
#[derive(Clone, Copy, Debug)]
pub(super) enum Payload {
    Unit,
    Newtype(Target),
    /// A tuple or struct variant.
    Fields,
}

/// A Rust enum, as serde describes it.
#[derive(Clone, Copy)]
pub(super) struct RustEnum<'a> {
    pub(super) name: &'static str,
    /// Includes `#[serde(alias)]` names, so it can be longer than `payloads`.
    pub(super) variants: &'static [&'static str],
    pub(super) payloads: &'a [Payload],
    /// Whether an enclosing `Option` takes the null branch.
    pub(super) optional: bool,
}

/// The variant that a branch is decoded as.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Match {
    Name(&'static str),
    Index(usize),
    /// The branch is an Avro enum whose symbol names the variant.
    Symbol,
    /// Only a `#[serde(other)]` variant can take the branch.
    None,
}

impl<'a> Union<'a> {
    pub(super) fn of(layout: &'a Layout, id: TypeId) -> Option<Self> {
        match layout.shape(id) {
            Shape::Union(branches) => Some(Self { layout, branches }),
            _ => None,
        }
    }

    pub(super) fn shape(self, branch: usize) -> &'a Shape {
        self.layout.shape(self.branches[branch])
    }

    /// Returns the branch that satisfies `test`, unless several do.
    pub(super) fn only(self, test: impl Fn(&Shape) -> bool) -> Option<usize> {
        only((0..self.branches.len()).filter(|&branch| test(self.shape(branch))))
    }

    pub(super) fn null(self) -> Option<usize> {
        self.only(|shape| matches!(shape, Shape::Null))
    }

    /// Returns the one branch that a Rust name refers to. A branch that only the writer has does not
    /// compete with those of the codec's own schema.
    pub(super) fn named(self, name: &str) -> Option<usize> {
        let find = |test: &dyn Fn(&Names) -> bool| {
            let all =
                (0..self.branches.len()).filter(|&it| self.shape(it).names().is_some_and(test));
            only(all.clone()).or_else(|| only(all.filter(|&branch| !self.is_unknown(branch))))
        };
        find(&|names| names.is(name))
            .or_else(|| find(&|names| names.aliases.iter().any(|alias| unqualified(alias) == name)))
            .or_else(|| find(&|names| similar(unqualified(&names.name), name)))
    }

    /// Whether the Rust type `name` belongs to a different branch of the same kind as `branch`.
    pub(super) fn contradicts(self, branch: usize, name: &str) -> bool {
        let shape = self.shape(branch);
        shape.names().is_some_and(|names| !names.is(name))
            && self.named(name).is_some_and(|other| {
                other != branch && discriminant(self.shape(other)) == discriminant(shape)
            })
    }

    /// Whether a struct called `name` must not read a record branch: it is named after another, or
    /// the codec's own schema describes another in its place.
    pub(super) fn excludes(self, branch: usize, name: &str) -> bool {
        let is_known_record =
            |other| !self.is_unknown(other) && matches!(self.shape(other), Shape::Record(_));
        self.contradicts(branch, name)
            || (self.is_unknown(branch)
                && self.named(name) != Some(branch)
                && (0..self.branches.len()).any(is_known_record))
    }

    pub(super) fn is_unknown(self, branch: usize) -> bool {
        self.layout.get(self.branches[branch]).is_unknown_branch
    }

    /// Whether a variant is called `None` or `Null` and no enum branch has that symbol.
    pub(super) fn means_null(self, variant: &str) -> bool {
        let mut symbols = self.branches.iter().flat_map(|&id| self.layout.shape(id).symbols());
        (similar(variant, "none") || similar(variant, "null"))
            && !symbols.any(|symbol| symbol == variant)
    }

    /// Returns the branch at a variant's index.
    pub(super) fn at(self, index: usize, skip_null: bool) -> Option<usize> {
        let skipped = skip_null && self.null().is_some_and(|null| null <= index);
        Some(index + usize::from(skipped)).filter(|&branch| branch < self.branches.len())
    }

    /// Returns the variant for each branch.
    pub(super) fn match_variants(self, rust: RustEnum<'_>) -> Vec<Match> {
        // A writer that makes a field nullable shifts every later branch.
        let has_null_variant = |null| match rust.payloads.get(null) {
            Some(Payload::Newtype(target)) => target.optional || target.kind == Kind::Unit,
            payload => matches!(payload, Some(Payload::Unit)),
        };
        let mut matcher = Matcher {
            union: self,
            rust,
            skip_null: rust.optional || !self.null().is_some_and(has_null_variant),
            matches: vec![Match::None; self.branches.len()],
            taken: vec![false; rust.payloads.len()],
            same_order: true,
        };
        matcher.by_name();
        matcher.by_payload();
        matcher.by_symbol();
        matcher.by_position();
        matcher.matches
    }
}

struct Matcher<'a> {
    union: Union<'a>,
    rust: RustEnum<'a>,
    skip_null: bool,
    /// By branch index.
    matches: Vec<Match>,
    /// By variant index: whether the variant has a branch.
    taken: Vec<bool>,
    /// Whether every match so far agrees with position.
    same_order: bool,
}

impl Matcher<'_> {
    fn position(&self, variant: usize) -> Option<usize> {
        self.union.at(variant, self.skip_null)
    }

    /// Whether the variant holds exactly the branch's type.
    fn holds(&self, variant: usize, branch: usize) -> bool {
        let Some(Payload::Newtype(target)) = self.rust.payloads.get(variant) else { return false };
        let mut names = target.newtype.into_iter().chain(target.name);
        match names.find_map(|name| self.union.named(name)) {
            Some(named) => named == branch,
            None => matches!(
                (target.kind, self.union.shape(branch)),
                (Kind::Bool, Shape::Boolean)
                    | (Kind::Int, Shape::Int)
                    | (Kind::Long, Shape::Long)
                    | (Kind::Float, Shape::Float)
                    | (Kind::Double, Shape::Double)
                    | (Kind::String, Shape::String)
                    | (Kind::Bytes, Shape::Bytes)
                    | (Kind::Seq, Shape::Array(_))
                    | (Kind::Map, Shape::Map(_))
            ),
        }
    }

    fn by_name(&mut self) {
        let RustEnum { variants, payloads, .. } = self.rust;
        let aliases = variants.len().saturating_sub(payloads.len());
        for (listed, &name) in variants.iter().enumerate() {
            let Some(branch) = self.union.named(name) else { continue };
            // `Card(String)` is not the record `Card` if a string is at its position.
            let holds_primitive =
                |own| self.union.shape(own).names().is_none() && self.holds(listed, own);
            if aliases == 0 && self.position(listed).is_some_and(holds_primitive) {
                continue;
            }
            let exact = self.union.shape(branch).names().is_some_and(|names| names.is(name));
            if !exact && self.matches[branch] != Match::None {
                continue;
            }
            self.matches[branch] = Match::Name(name);
            // Aliases leave a range of indexes that the name may belong to.
            let possible = listed.saturating_sub(aliases)..payloads.len().min(listed + 1);
            match possible.clone().find(|&variant| self.position(variant) == Some(branch)) {
                Some(variant) => self.taken[variant] = true,
                None => {
                    self.same_order = false;
                    possible.for_each(|variant| self.taken[variant] = true);
                }
            }
        }
    }

    fn by_payload(&mut self) {
        for branch in 0..self.matches.len() {
            if self.matches[branch] != Match::None {
                continue;
            }
            let holders = (0..self.taken.len())
                .filter(|&variant| !self.taken[variant] && self.holds(variant, branch));
            let in_place = holders.clone().find(|&variant| self.position(variant) == Some(branch));
            let moved = in_place.is_none() && holders.clone().next().is_some();
            let holder = in_place.or_else(|| only(holders));
            self.same_order &= !moved;
            if let Some(variant) = holder {
                self.matches[branch] = Match::Index(variant);
                self.taken[variant] = true;
            }
        }
    }

    fn by_symbol(&mut self) {
        for branch in 0..self.matches.len() {
            let Shape::Enum { symbols, .. } = self.union.shape(branch) else { continue };
            if self.matches[branch] != Match::None || self.union.contradicts(branch, self.rust.name)
            {
                continue;
            }
            let shares_symbols =
                symbols.iter().any(|symbol| self.rust.variants.contains(&symbol.as_str()));
            let is_payload = self.rust.payloads.iter().enumerate().any(|(variant, payload)| {
                let Payload::Newtype(target) = payload else { return false };
                self.position(variant) == Some(branch)
                    && (matches!(target.kind, Kind::Enum(_)) || !shares_symbols)
            });
            if !is_payload {
                self.matches[branch] = Match::Symbol;
            }
        }
    }

    fn by_position(&mut self) {
        // Unit variants that stand for symbols have no branch of their own.
        let has_symbols = self.matches.contains(&Match::Symbol);
        for (variant, payload) in self.rust.payloads.iter().enumerate() {
            let Some(branch) = self.position(variant) else { continue };
            let fits = match (payload, self.union.shape(branch)) {
                _ if self.union.is_unknown(branch) => false,
                (_, Shape::Null) => !has_symbols,
                (Payload::Unit, shape) => self.same_order && !has_symbols && shape.is_empty(),
                _ => self.same_order,
            };
            if fits && !self.taken[variant] && self.matches[branch] == Match::None {
                self.matches[branch] = Match::Index(variant);
            }
        }
        if let Some(null) = self.union.null()
            && self.matches[null] == Match::None
            && let Some(name) = self.rust.variants.iter().find(|name| self.union.means_null(name))
        {
            self.matches[null] = Match::Name(name);
        }
    }
}

/// Compares names without case and underscores, which differ by convention between languages.
pub(super) fn similar(a: &str, b: &str) -> bool {
    fn letters(name: &str) -> impl Iterator<Item = u8> {
        name.bytes().filter(|&byte| byte != b'_').map(|byte| byte.to_ascii_lowercase())
    }
    letters(a).eq(letters(b))
}

fn only(mut items: impl Iterator<Item = usize>) -> Option<usize> {
    items.next().filter(|_| items.next().is_none())
}
