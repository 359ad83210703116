//! A stream of JSON objects, one per line or pretty-printed.

use std::{
    io::{self, Read},
    path::{Path, PathBuf},
};

use acemq::text_file::Lines;
use serde::de::DeserializeOwned;

use super::{RECORD_LIMIT, json_fault, open, place, too_large, unreadable};
use crate::failure::{Failure, Result};

/// Reads one object at a time, and never waits for input beyond it.
pub(crate) struct Objects {
    file: PathBuf,
    lines: Lines<Box<dyn Read>>,
    line: Vec<u8>,
    /// How much of `line` has been parsed.
    parsed: usize,
    /// The size of the current object so far, in bytes.
    size: usize,
}

impl Objects {
    pub(crate) fn open(file: &Path) -> Result<Self> {
        let lines = Lines::new(open(file)?, RECORD_LIMIT);
        Ok(Self { file: file.to_owned(), lines, line: Vec::new(), parsed: 0, size: 0 })
    }

    /// The next object and the place where it starts. `help` is the advice for an invalid one.
    pub(crate) fn next<T: DeserializeOwned>(&mut self, help: &str) -> Result<Option<(T, String)>> {
        let Some(first) = self.skip_whitespace().map_err(|error| unreadable(&self.file, &error))?
        else {
            return Ok(None);
        };
        let (line, column) = (self.lines.number(), self.parsed);
        let start = place(&self.file, line);
        // serde would also fill a struct from an array.
        if first != b'{' {
            let help = if first == b'[' { "unwrap the array with `jq '.[]'`" } else { help };
            return Err(Failure::usage(format!("{start}: expected a JSON object")).help(help));
        }
        self.size = 0;
        match T::deserialize(&mut serde_json::Deserializer::from_reader(&mut *self)) {
            Ok(object) => Ok(Some((object, start))),
            Err(error) if error.is_io() => Err(unreadable(&self.file, &error.into())),
            Err(error) => {
                let text = match error.line() as u64 {
                    _ if error.is_eof() => format!("{start}: the input ends inside this object"),
                    0 => format!("{start}: {error}"),
                    1 => format!("{start}: {}", json_fault(&error, column)),
                    n => format!("{}: {}", place(&self.file, line + n - 1), json_fault(&error, 0)),
                };
                Err(Failure::usage(text).help(help))
            }
        }
    }

    fn skip_whitespace(&mut self) -> io::Result<Option<u8>> {
        while self.peek()?.is_some_and(|byte| byte.is_ascii_whitespace()) {
            self.parsed += 1;
        }
        self.peek()
    }

    fn peek(&mut self) -> io::Result<Option<u8>> {
        while self.parsed == self.line.len() {
            let Some(line) = self.lines.next_text()? else { return Ok(None) };
            (self.line, self.parsed) = (line.into_bytes(), 0);
        }
        Ok(Some(self.line[self.parsed]))
    }
}

/// serde_json reads one byte at a time.
impl Read for Objects {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let (Some(slot), Some(byte)) = (buffer.first_mut(), self.peek()?) else { return Ok(0) };
        if self.size == RECORD_LIMIT {
            let what = format!("the object at line {}", self.lines.number());
            return Err(too_large(&what, RECORD_LIMIT));
        }
        *slot = byte;
        self.parsed += 1;
        self.size += 1;
        Ok(1)
    }
}
