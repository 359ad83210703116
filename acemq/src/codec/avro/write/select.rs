//! Selects the union branch that a value is encoded as.

use std::{fmt::Display, sync::LazyLock};

use apache_avro::{Schema, writer::datum::GenericDatumWriter};
use serde::{Serialize, Serializer};

use super::{
    super::{
        data::put_count,
        layout::{Layout, Record, Shape, TypeId},
        mismatch::{self, Path},
        union::{Union, similar},
    },
    Failure,
};

/// A position in the payload and its type in the schema.
#[derive(Clone, Copy)]
pub(super) struct Slot<'a> {
    pub(super) layout: &'a Layout,
    pub(super) id: TypeId,
    pub(super) path: Path<'a>,
    pub(super) within: Within,
}

/// The Rust value around the current one on the same union, which restricts the branches.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Within {
    Nothing,
    /// `Some`: any branch but null.
    Some,
    /// A newtype variant: the branch with its name, or else the one at its position. Choosing by
    /// payload type instead could encode two variants as the same branch.
    Variant {
        named: Option<usize>,
        position: Option<usize>,
    },
}

impl<'a> Slot<'a> {
    pub(super) fn new(layout: &'a Layout, id: TypeId, path: Path<'a>) -> Self {
        Self { layout, id, path, within: Within::Nothing }
    }

    pub(super) fn union(&self) -> Option<Union<'a>> {
        Union::of(self.layout, self.id)
    }

    /// The schema type, narrowed to one branch if the enclosing value implies one.
    pub(super) fn narrowed(&self) -> TypeId {
        let Some(union) = self.union() else { return self.id };
        let branch = match self.within {
            Within::Nothing => None,
            Within::Some => union.only(|shape| !matches!(shape, Shape::Null)),
            Within::Variant { named, position } => named.or(position),
        };
        branch.map_or(self.id, |branch| union.branches[branch])
    }

    /// Whether the value has no choice of branch.
    pub(super) fn is_decided(&self) -> bool {
        !matches!(self.layout.shape(self.narrowed()), Shape::Union(_))
    }

    /// Returns the first permitted type that `accepts`, with its branch index in a union.
    #[inline]
    pub(super) fn find(
        &self,
        accepts: impl Fn(&Shape) -> bool,
    ) -> Option<(Option<usize>, &'a Shape)> {
        let Some(union) = self.union() else {
            let shape = self.layout.shape(self.id);
            return accepts(shape).then_some((None, shape));
        };
        let accepted = |&branch: &usize| accepts(union.shape(branch));
        let mut all = 0..union.branches.len();
        let branch = match self.within {
            Within::Nothing => all.find(accepted),
            Within::Some => {
                all.find(|branch| accepted(branch) && !matches!(union.shape(*branch), Shape::Null))
            }
            Within::Variant { named, position } => named.into_iter().chain(position).find(accepted),
        }?;
        Some((Some(branch), union.shape(branch)))
    }

    /// Like [`find`](Self::find), and writes the branch index.
    #[inline]
    pub(super) fn select(
        &self,
        out: &mut Vec<u8>,
        accepts: impl Fn(&Shape) -> bool,
    ) -> Option<&'a Shape> {
        let (branch, shape) = self.find(accepts)?;
        if let Some(branch) = branch {
            put_count(out, branch);
        }
        Some(shape)
    }

    pub(super) fn select_record(
        &self,
        out: &mut Vec<u8>,
        accepts: impl Fn(&Record) -> bool,
    ) -> Option<&'a Record> {
        match self.select(out, |shape| matches!(shape, Shape::Record(it) if accepts(it)))? {
            Shape::Record(record) => Some(record),
            _ => None,
        }
    }

    /// Whether only position chose the branch, and the Rust type `name` belongs to another one.
    pub(super) fn contradicts(&self, name: &str) -> bool {
        let Within::Variant { named: None, position: Some(branch) } = self.within else {
            return false;
        };
        self.union().is_some_and(|union| union.contradicts(branch, name))
    }

    /// Returns a variant's branch by name and its branch by position.
    pub(super) fn branches_of(
        &self,
        index: u32,
        variant: &str,
    ) -> Option<(Union<'a>, Option<usize>, Option<usize>)> {
        // Unions cannot be nested.
        let union = self.union().filter(|_| !matches!(self.within, Within::Variant { .. }))?;
        let position = union.at(index as usize, self.within == Within::Some);
        // Types in different namespaces can share a name.
        let in_place = position
            .filter(|&branch| union.shape(branch).names().is_some_and(|names| names.is(variant)));
        Some((union, in_place.or_else(|| union.named(variant)), position))
    }

    /// Writes a unit variant as an enum symbol, an empty record or null.
    pub(super) fn put_unit_variant(
        &self,
        out: &mut Vec<u8>,
        name: &str,
        index: u32,
        variant: &str,
    ) -> Option<()> {
        let symbol = |shape: &Shape| shape.symbols().iter().position(|symbol| symbol == variant);
        let Some((union, named, position)) = self.branches_of(index, variant) else {
            let shape =
                self.select(out, |shape| symbol(shape).is_some() && !self.contradicts(name))?;
            put_count(out, symbol(shape)?);
            return Some(());
        };
        let own_enum =
            union.named(name).filter(|&branch| matches!(union.shape(branch), Shape::Enum { .. }));
        let by_symbol = || {
            own_enum
                .or_else(|| union.only(|shape| symbol(shape).is_some()))
                .filter(|&branch| symbol(union.shape(branch)).is_some())
        };
        // A missing or misspelled symbol must not become null just because it is listed first.
        let is_symbol = || {
            own_enum.is_some()
                || self
                    .find(|shape| shape.symbols().iter().any(|symbol| similar(symbol, variant)))
                    .is_some()
        };
        let null = || {
            let null =
                union.null().filter(|_| self.within == Within::Nothing && named.is_none())?;
            (union.means_null(variant) || (position == Some(null) && !is_symbol())).then_some(null)
        };
        let branch = named
            .filter(|&branch| union.shape(branch).is_empty())
            .or_else(by_symbol)
            .or_else(null)?;
        put_count(out, branch);
        if let Some(symbol) = symbol(union.shape(branch)) {
            put_count(out, symbol);
        }
        Some(())
    }

    /// Selects `bytes`, or a `fixed` of the given length.
    pub(super) fn select_bytes(&self, out: &mut Vec<u8>, length: usize) -> Option<&'a Shape> {
        let bytes = |shape: &Shape| matches!(shape, Shape::Bytes);
        let fixed = |shape: &Shape| matches!(shape, Shape::Fixed { size, .. } if *size == length);
        let use_fixed = match (self.find(bytes), self.find(fixed)) {
            (Some(_), Some(_)) if matches!(self.within, Within::Variant { .. }) => true,
            (Some((bytes, _)), Some((fixed, _))) => prefers_fixed(fixed < bytes),
            (bytes, _) => bytes.is_none(),
        };
        if use_fixed { self.select(out, fixed) } else { self.select(out, bytes) }
    }

    #[cold]
    pub(super) fn mismatch(&self, given: impl Display) -> Failure {
        Failure::Mismatch(mismatch::type_mismatch(self.path, self.layout, self.narrowed(), given))
    }
}

/// `apache_avro::serde::{bytes, fixed}` signal their choice through a private thread-local, which
/// only apache-avro's own serializer can read. Without either, the first branch wins.
#[cold]
fn prefers_fixed(fixed_is_first: bool) -> bool {
    struct Empty;

    impl Serialize for Empty {
        fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            serializer.serialize_bytes(&[])
        }
    }

    static UNIONS: LazyLock<[Option<Schema>; 2]> = LazyLock::new(|| {
        let fixed = r#"{"type": "fixed", "name": "Empty", "size": 0}"#;
        [format!(r#"["bytes", {fixed}]"#), format!(r#"[{fixed}, "bytes"]"#)]
            .map(|union| Schema::parse_str(&union).ok())
    });
    let mut out = Vec::new();
    let written = UNIONS[usize::from(fixed_is_first)].as_ref().and_then(|union| {
        GenericDatumWriter::builder(union).build().ok()?.write_ser(&mut out, &Empty).ok()
    });
    // An empty `fixed` is the branch index alone; `bytes` adds a length.
    written.map_or(fixed_is_first, |_| out.len() == 1)
}
