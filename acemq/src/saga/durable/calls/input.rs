//! Compares the input of a `run` with that of the instance that already has its id.
//!
//! Equal inputs can differ as text: maps and sets have no fixed order, and a deploy can add, remove or
//! rename a field. So the stored input is first read and written again by this release's type.

use std::mem::discriminant;

use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

use crate::codec::{from_json, to_json};

/// Reads JSON as the input's type and writes it again. `None` if the type cannot read it.
type Rewrite = fn(&str) -> Option<String>;

pub(super) struct Input {
    json: String,
    rewrite: Rewrite,
}

impl Input {
    /// `json` is the encoding of an `In`.
    pub(super) fn new<In: Serialize + DeserializeOwned>(json: String) -> Self {
        Self { json, rewrite: |json| to_json(&from_json::<In>(json).ok()?).ok() }
    }

    pub(super) fn is_same_as(&self, stored: &str) -> bool {
        if self.json == stored {
            return true;
        }
        let rewritten = (self.rewrite)(stored);
        if rewritten.as_ref() == Some(&self.json) {
            return true;
        }
        let (Some(stored), Some(given)) = (parse(stored), parse(&self.json)) else { return false };
        match rewritten.as_deref().and_then(parse) {
            Some(root) => {
                Comparison { root: &root, rewrite: self.rewrite }.agree("", &stored, &root, &given)
            }
            None => agree_where_comparable(&stored, &given),
        }
    }
}

struct Comparison<'a> {
    /// The whole stored input, as this release writes it.
    root: &'a Value,
    rewrite: Rewrite,
}

impl Comparison<'_> {
    /// Compares the values at a JSON pointer. `read` is `stored` as this release writes it.
    fn agree(&self, pointer: &str, stored: &Value, read: &Value, given: &Value) -> bool {
        match (read, given) {
            (Value::Object(read), Value::Object(given)) => {
                // If a stored field has disappeared, a new one may be that field under another name.
                let kept =
                    stored.as_object().filter(|it| it.keys().all(|key| read.contains_key(key)));
                let is_added = |key: &str| kept.is_some_and(|stored| !stored.contains_key(key));
                let agrees = |key: &str, read: &Value| {
                    let pointer =
                        format!("{pointer}/{}", key.replace('~', "~0").replace('/', "~1"));
                    given
                        .get(key)
                        .is_some_and(|given| self.agree(&pointer, &stored[key], read, given))
                };
                given.keys().all(|key| read.contains_key(key))
                    && read.iter().all(|(key, read)| is_added(key) || agrees(key, read))
            }
            (Value::Array(read), Value::Array(given)) if read.len() == given.len() => {
                let agrees = |index: usize| {
                    let pointer = format!("{pointer}/{index}");
                    self.agree(&pointer, &stored[index], &read[index], &given[index])
                };
                (0..read.len()).all(agrees)
                    || (have_same_items(read, given) && self.is_set(pointer))
            }
            _ => are_equal(read, given),
        }
    }

    /// JSON writes a set like a list. Only a set drops an item that it already has.
    fn is_set(&self, pointer: &str) -> bool {
        let drops_repeat = || {
            let mut root = self.root.clone();
            let items = root.pointer_mut(pointer)?.as_array_mut()?;
            let length = items.len();
            items.push(items.first()?.clone());
            let root = parse(&(self.rewrite)(&root.to_string())?)?;
            Some(root.pointer(pointer)?.as_array()?.len() == length)
        };
        drops_repeat().unwrap_or(false)
    }
}

/// For a stored input of another type: compares the fields that both have, unless their type differs.
fn agree_where_comparable(stored: &Value, given: &Value) -> bool {
    match (stored, given) {
        (Value::Object(stored), Value::Object(given)) => stored.iter().all(|(key, stored)| {
            given.get(key).is_none_or(|given| agree_where_comparable(stored, given))
        }),
        (Value::Array(stored), Value::Array(given)) => {
            let mut pairs = stored.iter().zip(given);
            stored.len() == given.len() && pairs.all(|(a, b)| agree_where_comparable(a, b))
        }
        (Value::Null, _) | (_, Value::Null) => stored == given,
        _ => discriminant(stored) != discriminant(given) || are_equal(stored, given),
    }
}

/// An integer beyond 64 bits has been rounded by the parser, so it is not known to equal anything.
fn are_equal(one: &Value, other: &Value) -> bool {
    let is_rounded = one.is_f64() && one.as_f64().is_some_and(|it| it.abs() >= i64::MAX as f64);
    one == other && !is_rounded
}

fn have_same_items(one: &[Value], other: &[Value]) -> bool {
    let sorted = |items: &[Value]| {
        let mut texts = Vec::from_iter(items.iter().map(Value::to_string));
        texts.sort_unstable();
        texts
    };
    sorted(one) == sorted(other)
}

fn parse(json: &str) -> Option<Value> {
    serde_json::from_str(json).ok()
}
