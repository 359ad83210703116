//! Encodes a field's JSON default.

use serde_json::Value as Json;

use super::{
    data::{Fault, put_bytes, put_count, put_long},
    layout::{Layout, Record, Shape, TypeId},
};

/// The nesting limit. A recursive record's defaults can contain the record itself.
const MAX_DEPTH: usize = 64;

/// Encodes a default as type `id`.
pub(super) fn bytes(layout: &Layout, id: TypeId, default: &Json) -> Result<Vec<u8>, Fault> {
    let mut out = Vec::new();
    put::<false>(layout, id, default, MAX_DEPTH, &mut out)?;
    Ok(out)
}

/// Checks a schema's default. That of a `fixed` may be a placeholder such as `""`, because a reader's
/// type can supply the value instead.
pub(super) fn check(layout: &Layout, id: TypeId, default: &Json) -> Result<(), Fault> {
    put::<true>(layout, id, default, MAX_DEPTH, &mut Vec::new())
}

fn put<const PLACEHOLDERS: bool>(
    layout: &Layout,
    id: TypeId,
    default: &Json,
    depth: usize,
    out: &mut Vec<u8>,
) -> Result<(), Fault> {
    let Some(depth) = depth.checked_sub(1) else {
        return Err("the default is recursive".to_owned());
    };
    let unfit = || format!("default {default} is not a valid {}", layout.name(id));
    match (layout.shape(id), default) {
        (Shape::Null, Json::Null) => {}
        (Shape::Boolean, Json::Bool(truth)) => out.push(u8::from(*truth)),
        (Shape::Int, Json::Number(number)) => {
            let int = number.as_i64().and_then(|long| i32::try_from(long).ok());
            put_long(out, int.ok_or_else(unfit)?.into());
        }
        (Shape::Long, Json::Number(number)) => put_long(out, number.as_i64().ok_or_else(unfit)?),
        (Shape::Float, _) => out.extend((float(default).ok_or_else(unfit)? as f32).to_le_bytes()),
        (Shape::Double, _) => out.extend(float(default).ok_or_else(unfit)?.to_le_bytes()),
        (Shape::String, Json::String(text)) => put_bytes(out, text.as_bytes()),
        (Shape::Bytes, Json::String(text)) => {
            put_bytes(out, &characters_as_bytes(text).ok_or_else(unfit)?);
        }
        (Shape::Fixed { .. }, Json::String(_)) if PLACEHOLDERS => {}
        (Shape::Fixed { size, .. }, Json::String(text)) => {
            let bytes = characters_as_bytes(text).filter(|bytes| bytes.len() == *size);
            out.extend_from_slice(&bytes.ok_or_else(unfit)?);
        }
        (Shape::Enum { symbols, .. }, Json::String(text)) => {
            let symbol = symbols.iter().position(|symbol| symbol == text);
            put_long(out, symbol.and_then(|index| i64::try_from(index).ok()).ok_or_else(unfit)?);
        }
        (Shape::Array(of), Json::Array(items)) => {
            put_count(out, items.len());
            items.iter().try_for_each(|item| put::<PLACEHOLDERS>(layout, *of, item, depth, out))?;
            end_of_blocks(out, items.len());
        }
        (Shape::Map(of), Json::Object(entries)) => {
            put_count(out, entries.len());
            for (key, value) in entries {
                put_bytes(out, key.as_bytes());
                put::<PLACEHOLDERS>(layout, *of, value, depth, out)?;
            }
            end_of_blocks(out, entries.len());
        }
        (Shape::Record(Record { fields, .. }), Json::Object(entries)) => {
            for field in fields {
                let value = entries.get(&field.name).or(field.default.as_ref());
                put::<PLACEHOLDERS>(layout, field.of_type, value.ok_or_else(unfit)?, depth, out)?;
            }
        }
        // Older specifications require the first branch. Newer ones take the first that matches.
        (Shape::Union(branches), _) => {
            let start = out.len();
            for (number, branch) in branches.iter().enumerate() {
                put_count(out, number);
                if put::<PLACEHOLDERS>(layout, *branch, default, depth, out).is_ok() {
                    return Ok(());
                }
                out.truncate(start);
            }
            return Err(unfit());
        }
        _ => return Err(unfit()),
    }
    Ok(())
}

/// JSON has no literal for NaN and the infinities, so schemas spell them as strings.
fn float(default: &Json) -> Option<f64> {
    match default.as_str() {
        Some("NaN") => Some(f64::NAN),
        Some("Infinity" | "INF") => Some(f64::INFINITY),
        Some("-Infinity" | "-INF") => Some(f64::NEG_INFINITY),
        _ => default.as_f64(),
    }
}

/// Writes the terminating empty block. For an empty collection, the zero count is that block.
fn end_of_blocks(out: &mut Vec<u8>, items: usize) {
    if items > 0 {
        put_long(out, 0);
    }
}

/// In a bytes default, each code point from 0 to 255 stands for one byte.
fn characters_as_bytes(text: &str) -> Option<Vec<u8>> {
    text.chars().map(|character| u8::try_from(u32::from(character)).ok()).collect()
}
