//! Decodes into apache-avro's dynamic `Value`.
//!
//! apache-avro's decoder overflows the stack after a few dozen levels and reads missing data as
//! null.

use apache_avro::{
    Decimal, Duration, Schema, Uuid, reader::datum::GenericDatumReader, types::Value,
};

use super::{
    data::{Data, Fault},
    layout::{Layout, LogicalType, Record, Shape, Type, TypeId},
};

/// Decodes one value of type `id`.
pub(super) fn read(data: &mut Data<'_>, layout: &Layout, id: TypeId) -> Result<Value, Fault> {
    let of_type @ Type { shape, logical_type, conflict, .. } = layout.get(id);
    of_type.check_read_as(*conflict)?;
    match shape {
        Shape::Null => Ok(Value::Null),
        Shape::Boolean => Ok(Value::Boolean(data.boolean()? == 1)),
        Shape::Int => Ok(int(data.int()?, *logical_type)),
        Shape::Long => Ok(long(data.long()?, *logical_type)),
        Shape::Float => data.float().map(Value::Float),
        Shape::Double => data.double().map(Value::Double),
        Shape::Bytes => bytes(data.bytes()?, *logical_type),
        Shape::String => text(data.text()?, *logical_type),
        Shape::Fixed { size, .. } => fixed(data.take(*size)?, *logical_type),
        Shape::Enum { symbols, .. } => {
            let choice = data.choice(symbols.len())?;
            Ok(Value::Enum(number(choice), symbols[choice].clone()))
        }
        Shape::Array(of) => {
            let mut items = Vec::new();
            data.nested(|data| {
                data.each(|data| {
                    items.push(read(data, layout, *of)?);
                    Ok(())
                })
            })?;
            Ok(Value::Array(items))
        }
        Shape::Map(of) => {
            let mut entries = std::collections::HashMap::new();
            data.nested(|data| {
                data.each(|data| {
                    let key = data.text()?.to_owned();
                    entries.insert(key, read(data, layout, *of)?);
                    Ok(())
                })
            })?;
            Ok(Value::Map(entries))
        }
        Shape::Union(branches) => {
            let choice = data.choice(branches.len())?;
            let value = data.nested(|data| read(data, layout, branches[choice]))?;
            Ok(Value::Union(number(choice), Box::new(value)))
        }
        Shape::Record(Record { fields, .. }) => {
            let read = |data: &mut Data<'_>| {
                let mut values = Vec::with_capacity(fields.len());
                for field in fields {
                    let value = read(data, layout, field.of_type);
                    let value = value.inspect_err(|_| data.failed_in(&field.name))?;
                    values.push((field.name.clone(), value));
                }
                Ok(Value::Record(values))
            };
            data.nested(read)
        }
    }
}

fn int(int: i32, logical_type: Option<LogicalType>) -> Value {
    match logical_type {
        Some(LogicalType::Date) => Value::Date(int),
        Some(LogicalType::TimeMillis) => Value::TimeMillis(int),
        _ => Value::Int(int),
    }
}

fn long(long: i64, logical_type: Option<LogicalType>) -> Value {
    match logical_type {
        Some(LogicalType::TimeMicros) => Value::TimeMicros(long),
        Some(LogicalType::TimestampMillis) => Value::TimestampMillis(long),
        Some(LogicalType::TimestampMicros) => Value::TimestampMicros(long),
        Some(LogicalType::TimestampNanos) => Value::TimestampNanos(long),
        Some(LogicalType::LocalTimestampMillis) => Value::LocalTimestampMillis(long),
        Some(LogicalType::LocalTimestampMicros) => Value::LocalTimestampMicros(long),
        Some(LogicalType::LocalTimestampNanos) => Value::LocalTimestampNanos(long),
        _ => Value::Long(long),
    }
}

fn bytes(bytes: &[u8], logical_type: Option<LogicalType>) -> Result<Value, Fault> {
    match logical_type {
        Some(LogicalType::Decimal { .. }) => decimal(bytes),
        Some(LogicalType::Uuid) => uuid(bytes),
        Some(LogicalType::BigDecimal) => big_decimal(bytes),
        _ => Ok(Value::Bytes(bytes.to_vec())),
    }
}

fn fixed(bytes: &[u8], logical_type: Option<LogicalType>) -> Result<Value, Fault> {
    match logical_type {
        Some(LogicalType::Decimal { .. }) => decimal(bytes),
        Some(LogicalType::Uuid) => uuid(bytes),
        Some(LogicalType::Duration) => {
            let twelve: [u8; 12] = bytes
                .try_into()
                .map_err(|_| format!("expected 12 bytes for a duration, found {}", bytes.len()))?;
            Ok(Value::Duration(Duration::from(twelve)))
        }
        _ => Ok(Value::Fixed(bytes.len(), bytes.to_vec())),
    }
}

fn decimal(bytes: &[u8]) -> Result<Value, Fault> {
    // No bytes are zero in two's complement, but apache-avro needs at least one.
    let bytes = if bytes.is_empty() { &[0] } else { bytes };
    Decimal::new(bytes).map(Value::Decimal).map_err(|fault| format!("invalid decimal: {fault}"))
}

fn text(text: &str, logical_type: Option<LogicalType>) -> Result<Value, Fault> {
    match logical_type {
        Some(LogicalType::Uuid) => {
            Uuid::parse_str(text).map(Value::Uuid).map_err(|fault| format!("invalid UUID: {fault}"))
        }
        _ => Ok(Value::String(text.to_owned())),
    }
}

fn uuid(bytes: &[u8]) -> Result<Value, Fault> {
    Uuid::from_slice(bytes).map(Value::Uuid).map_err(|fault| format!("invalid UUID: {fault}"))
}

/// Delegates to apache-avro, which has the `BigDecimal` decoder.
fn big_decimal(bytes: &[u8]) -> Result<Value, Fault> {
    let mut body = Vec::with_capacity(bytes.len() + 9);
    super::data::put_bytes(&mut body, bytes);
    let reader = GenericDatumReader::builder(&Schema::BigDecimal).build();
    let value = reader.and_then(|reader| reader.read_value(&mut body.as_slice()));
    value.map_err(|fault| format!("invalid decimal: {fault}"))
}

fn number(choice: usize) -> u32 {
    u32::try_from(choice).unwrap_or(u32::MAX)
}
