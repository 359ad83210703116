//! A stream of JSON objects, one per line or pretty-printed.

use std::path::Path;

use acemq::text_file::Utf8Reader;
use serde::de::DeserializeOwned;
use serde_json::{Deserializer, value::RawValue};

use super::{is_standard_input, name, open, unreadable};
use crate::failure::{Failure, Result};

/// Each object and its place, without waiting for input beyond it. `help` is the advice for an
/// invalid one.
pub(crate) fn objects<T: DeserializeOwned>(
    file: &Path,
    help: &str,
) -> Result<impl Iterator<Item = Result<(T, String)>>> {
    let reader = Utf8Reader::buffered(open(file)?).map_err(|error| unreadable(file, &error))?;
    let values = Deserializer::from_reader(reader).into_iter::<Box<RawValue>>();
    Ok((1_u64..).zip(values).map(move |(number, value)| {
        let value = value.map_err(|error| match error.is_io() {
            true => unreadable(file, &error.into()),
            false => Failure::usage(format!("{}: {error}", name(file))).help(help),
        })?;
        let place = match is_standard_input(file) {
            true => format!("object {number}"),
            false => format!("{} object {number}", file.display()),
        };
        // serde would also fill a struct from an array.
        if !value.get().starts_with('{') {
            let is_array = value.get().starts_with('[');
            let help = if is_array { "unwrap the array with `jq '.[]'`" } else { help };
            return Err(Failure::usage(format!("{place}: expected a JSON object")).help(help));
        }
        let object = serde_json::from_str(value.get()).map_err(|error| {
            let origin = if error.line() == 0 { "" } else { " of the object" };
            Failure::usage(format!("{place}: {error}{origin}")).help(help)
        })?;
        Ok((object, place))
    }))
}
