//! The XML deserializer.

use std::{
    any::type_name,
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error as _, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};

use super::{
    super::{probe::Target, scalar::Scalar},
    Fault,
    document::{Document, XmlNode},
    list,
};

/// The key for text next to attributes or elements.
const TEXT: &str = "$text";

/// Stands in errors for an element that is no field or variant. Its name may be a map's key.
const UNNAMED: &str = "…";

/// The fields to decode as empty lists when absent, as `(type, field)` pairs.
type EmptyLists = Vec<(&'static str, &'static str)>;

/// The item types of lists, by the type name of the list's visitor.
type ItemTypes = RefCell<BTreeMap<&'static str, Target>>;

/// Deserializes a document.
///
/// Other writers do not mark an empty list, and serde reports it as a missing field. Decoding then
/// restarts with that field as an empty list, at most once per field. Probing the item type of a list
/// also restarts, once per list type.
pub(super) fn value<T: DeserializeOwned>(document: &Document<'_>) -> Result<T, Fault> {
    let mut lists = EmptyLists::new();
    let item_types = ItemTypes::default();
    loop {
        let known = item_types.borrow().len();
        let root = Content {
            document,
            lists: &lists,
            item_types: &item_types,
            nodes: &[0],
            name: document.node(0).name,
            role: Role::Value,
        };
        match T::deserialize(root) {
            _ if item_types.borrow().len() > known => {}
            Err(Fault::Missing { of: Some(of), field }) if !lists.contains(&(of, field)) => {
                lists.push((of, field));
            }
            result => return result,
        }
    }
}

/// The sibling elements that share a name: one for most values, any number for a list.
#[derive(Clone, Copy)]
struct Content<'d> {
    document: &'d Document<'d>,
    lists: &'d EmptyLists,
    item_types: &'d ItemTypes,
    nodes: &'d [usize],
    /// What errors call the elements.
    name: &'d str,
    role: Role,
}

#[derive(Clone, Copy, PartialEq)]
enum Role {
    Value,
    /// An item of a list.
    Item,
    /// A list that is marked as empty. Unlike an absent one, it is not `None`.
    MarkedList,
}

impl<'d> Content<'d> {
    fn of(self, nodes: &'d [usize], role: Role) -> Self {
        Self { nodes, role, ..self }
    }

    /// Lets errors quote `name` if the target type has it.
    fn named(self, name: &'d str, known: &[&str]) -> Self {
        Self { name: if known.contains(&name) { name } else { UNNAMED }, ..self }
    }

    fn only(&self) -> Result<(usize, &'d XmlNode<'d>), Fault> {
        match *self.nodes {
            [node] => Ok((node, self.document.node(node))),
            [] => Err(Fault::new("expected an element, found an empty list")),
            _ => Err(Fault::new(format!("duplicate element `{}`", self.name))),
        }
    }

    /// Keeps an explicit null from being read as an empty string, list or struct.
    fn reject_nil(&self) -> Result<(), Fault> {
        let (_, node) = self.only()?;
        if node.nil && self.is_nothing() {
            let name = self.name;
            return Err(Fault::new(format!("element `{name}` is nil; use an `Option`")));
        }
        Ok(())
    }

    fn scalar(&self) -> Result<Scalar<'d, Fault>, Fault> {
        self.reject_nil()?;
        let (index, node) = self.only()?;
        if self.document.elements(index).next().is_some() {
            let name = self.name;
            return Err(Fault::new(format!(
                "element `{name}`: expected a value, found child elements"
            )));
        }
        Ok(Scalar::new(&node.text))
    }

    /// Whether it is absent, `<name/>` or nil.
    fn is_nothing(&self) -> bool {
        match *self.nodes {
            [] => self.role != Role::MarkedList,
            [node] => self.document.is_null(node),
            _ => false,
        }
    }

    /// `known` has the names of a struct's fields, and is empty for a map.
    fn fields<'de, V: Visitor<'de>>(
        self,
        known: &'d [&'d str],
        visitor: V,
    ) -> Result<V::Value, Fault> {
        let of = type_name::<V>();
        let fields = Fields::new(self, of, known)?;
        visitor.visit_map(fields).map_err(|fault| match fault {
            Fault::Missing { of: None, field } => Fault::Missing { of: Some(of), field },
            fault => fault,
        })
    }

    fn list<'de, V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        if self.role == Role::Item {
            return Err(Fault::new("XML cannot represent directly nested lists"));
        }
        let mut items = Items(self);
        let value = visitor.visit_seq(&mut items)?;
        if !items.0.nodes.is_empty() {
            return Err(Fault::invalid_length(self.nodes.len(), &"fewer items"));
        }
        Ok(value)
    }

    /// Reads a list in either form: repeated elements, or items inside a wrapper element.
    fn repeated_or_wrapped<'de, V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        let element = match *self.nodes {
            [element] if self.role != Role::Item && list::may_wrap(self.document, element) => {
                element
            }
            _ => return self.list(visitor),
        };
        let known = self.item_types.borrow().get(type_name::<V>()).copied();
        let Some(item) = known else {
            self.item_types.borrow_mut().insert(type_name::<V>(), list::item_type(visitor));
            return Err(Fault::new("type probe"));
        };
        if !list::wraps(self.document, element, item) {
            return self.list(visitor);
        }
        self.reject_nil()?;
        let items: Vec<_> = self.document.elements(element).collect();
        self.of(&items, Role::Value).list(visitor)
    }
}

macro_rules! scalars {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
            self.scalar()?.$method(visitor)
        }
    )*};
}

impl<'de> Deserializer<'de> for Content<'_> {
    type Error = Fault;

    scalars! {
        deserialize_bool
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
        deserialize_f32 deserialize_f64 deserialize_char deserialize_str deserialize_string
        deserialize_identifier
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.only()?;
        if self.is_nothing() {
            visitor.visit_unit()
        } else {
            self.scalar()?.deserialize_unit(visitor)
        }
    }

    /// Infers the type from the element's structure.
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        if self.nodes.len() != 1 {
            self.list(visitor)
        } else if self.is_nothing() {
            visitor.visit_unit()
        } else if self.document.children(self.nodes[0]).next().is_some()
            || self.document.empty_lists(self.nodes[0]).next().is_some()
        {
            self.fields(&[], visitor)
        } else {
            self.scalar()?.deserialize_any(visitor)
        }
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.deserialize_any(visitor)
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.deserialize_any(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        if self.is_nothing() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Fault> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Fault> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.repeated_or_wrapped(visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Fault> {
        if length > 1 { self.repeated_or_wrapped(visitor) } else { self.list(visitor) }
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _length: usize,
        visitor: V,
    ) -> Result<V::Value, Fault> {
        self.list(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.reject_nil()?;
        self.fields(&[], visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Fault> {
        // A struct may read the attribute itself.
        if !fields.contains(&"nil") {
            self.reject_nil()?;
        }
        self.fields(fields, visitor)
    }

    /// A variant with data is a child element. A unit variant is this element's text.
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Fault> {
        let (index, node) = self.only()?;
        self.reject_nil()?;
        let mut inside: Vec<usize> = self.document.elements(index).collect();
        // An attribute names the variant only if nothing else does.
        if inside.is_empty() && node.text.trim().is_empty() {
            inside.extend(self.document.children(index));
        }
        let Some(&first) = inside.first() else {
            return self.scalar()?.deserialize_enum(name, variants, visitor);
        };
        let variant = self.document.node(first).name;
        if inside.iter().any(|&other| self.document.node(other).name != variant) {
            let name = self.name;
            return Err(Fault::new(format!("the element `{name}` holds more than one variant")));
        }
        let content = self.of(&inside, Role::Value).named(variant, variants);
        visitor.visit_enum(Variant { name: variant, content })
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        visitor.visit_unit()
    }
}

/// A list's remaining items.
struct Items<'d>(Content<'d>);

impl<'de> SeqAccess<'de> for Items<'_> {
    type Error = Fault;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, Fault> {
        let Some((first, rest)) = self.0.nodes.split_first() else { return Ok(None) };
        self.0.nodes = rest;
        seed.deserialize(self.0.of(std::slice::from_ref(first), Role::Item)).map(Some)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.0.nodes.len())
    }
}

/// An element's children, as map entries.
struct Fields<'d> {
    content: Content<'d>,
    /// The children, grouped by name.
    nodes: Vec<usize>,
    at: usize,
    /// The text next to attributes or child elements, if any.
    text: Option<&'d str>,
    /// The lists that are marked as empty. Those before `next_marked` have been visited.
    marked: Vec<&'d str>,
    next_marked: usize,
    of: &'static str,
    known: &'d [&'d str],
    /// The index of the next entry of [`EmptyLists`] to check.
    lists: usize,
    next: NextValue<'d>,
}

/// Groups an element's children by name. Groups keep the order of first appearance, because an
/// enum's tag may have to precede its content.
fn by_name(document: &Document<'_>, parent: usize) -> Vec<usize> {
    let name = |node: usize| document.node(node).name;
    let mut nodes: Vec<_> = document.children(parent).map(|node| (node, node)).collect();
    nodes.sort_by_key(|&(_, node)| (name(node), node));
    for at in 1..nodes.len() {
        if name(nodes[at].1) == name(nodes[at - 1].1) {
            nodes[at].0 = nodes[at - 1].0;
        }
    }
    nodes.sort_unstable();
    nodes.into_iter().map(|(_first, node)| node).collect()
}

/// The lists that an element marks as empty, and of which it has no items either.
fn marked_lists<'d>(document: &'d Document<'d>, parent: usize) -> Vec<&'d str> {
    let mut names: BTreeSet<_> = document.empty_lists(parent).collect();
    for child in document.children(parent) {
        names.remove(document.node(child).name);
    }
    names.into_iter().collect()
}

/// The value that comes next.
#[derive(Clone, Copy)]
enum NextValue<'d> {
    Nodes(usize),
    Text(&'d str),
    MarkedList,
    EmptyList(&'static str),
}

impl<'d> Fields<'d> {
    fn new(content: Content<'d>, of: &'static str, known: &'d [&'d str]) -> Result<Self, Fault> {
        let (index, node) = content.only()?;
        let nodes = by_name(content.document, index);
        let text = Some(&*node.text).filter(|text| !text.trim().is_empty());
        if text.is_some() && nodes.is_empty() {
            let name = content.name;
            return Err(Fault::new(format!(
                "element `{name}`: expected child elements, found text"
            )));
        }
        let marked = marked_lists(content.document, index);
        Ok(Self {
            content,
            nodes,
            at: 0,
            text,
            marked,
            next_marked: 0,
            of,
            known,
            lists: 0,
            next: NextValue::Nodes(0),
        })
    }

    fn name(&self, at: usize) -> Option<&'d str> {
        self.nodes.get(at).map(|&node| self.content.document.node(node).name)
    }

    /// Advances to the next entry and returns its key.
    fn advance(&mut self) -> Option<&'d str> {
        if let Some(name) = self.name(self.at) {
            let end = (self.at..).find(|&at| self.name(at) != Some(name)).unwrap_or(self.at);
            self.next = NextValue::Nodes(end);
            return Some(name);
        }
        if let Some(text) = self.text.take() {
            self.next = NextValue::Text(text);
            return Some(TEXT);
        }
        if let Some(&name) = self.marked.get(self.next_marked) {
            self.next_marked += 1;
            self.next = NextValue::MarkedList;
            return Some(name);
        }
        while let Some(&(of, field)) = self.content.lists.get(self.lists) {
            self.lists += 1;
            let absent =
                || !self.nodes.iter().any(|&node| self.content.document.node(node).name == field);
            if of == self.of && absent() && !self.marked.contains(&field) {
                self.next = NextValue::EmptyList(field);
                return Some(field);
            }
        }
        None
    }
}

impl<'de> MapAccess<'de> for Fields<'_> {
    type Error = Fault;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Fault> {
        self.advance().map(|name| seed.deserialize(Scalar::new(name))).transpose()
    }

    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, Fault> {
        match self.next {
            NextValue::Nodes(end) => {
                let name = self.name(self.at).unwrap_or(UNNAMED);
                let nodes = &self.nodes[self.at..end];
                self.at = end;
                seed.deserialize(self.content.of(nodes, Role::Value).named(name, self.known))
            }
            NextValue::MarkedList => seed.deserialize(self.content.of(&[], Role::MarkedList)),
            NextValue::Text(text) => seed.deserialize(Scalar::<Fault>::new(text)),
            NextValue::EmptyList(field) => seed
                .deserialize(self.content.of(&[], Role::Value))
                .map_err(|_| Fault::Missing { of: Some(self.of), field }),
        }
    }
}

/// An enum variant and its content.
struct Variant<'d> {
    name: &'d str,
    content: Content<'d>,
}

impl<'de, 'd> EnumAccess<'de> for Variant<'d> {
    type Error = Fault;
    type Variant = Content<'d>;

    fn variant_seed<V: DeserializeSeed<'de>>(
        self,
        seed: V,
    ) -> Result<(V::Value, Self::Variant), Fault> {
        Ok((seed.deserialize(Scalar::<Fault>::new(self.name))?, self.content))
    }
}

impl<'de> VariantAccess<'de> for Content<'_> {
    type Error = Fault;

    fn unit_variant(self) -> Result<(), Fault> {
        if self.is_nothing() {
            Ok(())
        } else {
            Err(Fault::custom("unexpected content in a unit variant"))
        }
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Fault> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _length: usize, visitor: V) -> Result<V::Value, Fault> {
        self.list(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Fault> {
        self.fields(fields, visitor)
    }
}
