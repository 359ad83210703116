//! Reading the text files that users supply. Shared with the CLI, and not part of the stable API.
//!
//! A file is UTF-8, or UTF-16 with a byte order mark (BOM). No encoding is guessed. Errors name the
//! line but never quote it, because it may hold a password.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Read},
    path::Path,
};

use encoding_rs::{Encoding, UTF_8, UTF_16LE};

/// The size limit of a file that is not a message, in bytes.
pub const LIMIT: usize = 32 << 20;

/// Reads a text file of at most [`LIMIT`] bytes.
///
/// # Errors
/// As [`read_bytes`] and [`decode`].
pub fn read(path: &Path) -> io::Result<String> {
    decode(&read_bytes(File::open(path)?, LIMIT)?)
}

/// Reads a file that holds one value, such as a password. Blank lines and trailing whitespace are
/// ignored, so the value of an empty file is empty.
///
/// # Errors
/// As [`read`], and `InvalidData` if a second line is not blank.
pub fn read_value(path: &Path) -> io::Result<String> {
    let text = read(path)?;
    let mut lines = (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty());
    match (lines.next(), lines.next()) {
        (_, Some((number, _))) => Err(invalid(number, "is a second value; keep only one line")),
        (first, None) => Ok(first.map_or("", |(_, line)| line.trim_end()).to_owned()),
    }
}

/// Reads to the end, but no more than `limit` bytes.
///
/// # Errors
/// `FileTooLarge` if there is more, or the reader's error.
pub fn read_bytes(reader: impl Read, limit: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    reader.take(limit as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > limit { Err(too_large("it", limit)) } else { Ok(bytes) }
}

/// Converts the contents of a file to text without byte order marks. Line endings are kept.
///
/// # Errors
/// `InvalidData` for the first line that is not text.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let mut lines = Lines::new(bytes, bytes.len());
    let mut text = String::new();
    while let Some(line) = lines.next_text()? {
        text.push_str(&line);
    }
    Ok(text)
}

/// Reads one line at a time, and never waits for input beyond it.
#[derive(Debug)]
pub struct Lines<R> {
    reader: BufReader<R>,
    limit: usize,
    encoding: &'static Encoding,
    number: u64,
}

impl<R: Read> Lines<R> {
    /// Creates a reader of lines of at most `limit` bytes.
    pub fn new(reader: R, limit: usize) -> Self {
        Self { reader: BufReader::new(reader), limit, encoding: UTF_8, number: 0 }
    }

    /// The number of the last line that was read, starting at 1.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// The next line with its line ending.
    ///
    /// # Errors
    /// As [`next_bytes`](Self::next_bytes), and `InvalidData` if the line is not text.
    pub fn next_text(&mut self) -> io::Result<Option<String>> {
        let Some(line) = self.next_bytes()? else { return Ok(None) };
        // UTF-16 without a BOM is often valid UTF-8, apart from these.
        if line.contains(&0) {
            return Err(invalid(self.number, "contains a NUL byte; save the file as UTF-8"));
        }
        let not_utf8 = |_| invalid(self.number, "is not UTF-8; save the file as UTF-8");
        String::from_utf8(line).map(Some).map_err(not_utf8)
    }

    /// Like [`next_text`](Self::next_text), but passes on bytes that are not UTF-8.
    ///
    /// # Errors
    /// `FileTooLarge` if the line exceeds the limit, `InvalidData` for UTF-32 and invalid UTF-16,
    /// or the reader's error.
    pub fn next_bytes(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut line = Vec::new();
        if self.read_to_line_feed(&mut line)? == 0 {
            return Ok(None);
        }
        if self.number == 0 {
            if line.starts_with(b"\xff\xfe\0\0") || line.starts_with(b"\0\0\xfe\xff") {
                return Err(invalid(1, "is UTF-32; save the file as UTF-8"));
            }
            self.encoding = Encoding::for_bom(&line).map_or(UTF_8, |(encoding, _)| encoding);
        }
        if self.encoding != UTF_8 {
            line = self.finish_utf16(line)?;
        }
        self.number += 1;
        // Concatenated files have a BOM on later lines too.
        while line.starts_with("\u{feff}".as_bytes()) {
            line.drain(..3);
        }
        Ok(Some(line))
    }

    /// Reads the rest of a line and converts it. The byte 0x0A also occurs in other characters.
    fn finish_utf16(&mut self, mut line: Vec<u8>) -> io::Result<Vec<u8>> {
        let line_feed = if self.encoding == UTF_16LE { b"\n\0" } else { b"\0\n" };
        loop {
            if line.len() % 2 == 1 {
                self.reader.by_ref().take(1).read_to_end(&mut line)?;
            }
            if line.ends_with(line_feed) || self.read_to_line_feed(&mut line)? == 0 {
                break;
            }
        }
        let text = self.encoding.decode_without_bom_handling_and_without_replacement(&line);
        let text = text.ok_or_else(|| invalid(self.number + 1, "is not valid UTF-16"))?;
        Ok(text.into_owned().into_bytes())
    }

    fn read_to_line_feed(&mut self, line: &mut Vec<u8>) -> io::Result<usize> {
        let room = self.limit.saturating_sub(line.len()) as u64 + 1;
        let read = self.reader.by_ref().take(room).read_until(b'\n', line)?;
        if line.len() > self.limit {
            return Err(too_large(&format!("line {}", self.number + 1), self.limit));
        }
        Ok(read)
    }
}

fn invalid(line: u64, why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("line {line} {why}"))
}

fn too_large(what: &str, limit: usize) -> io::Error {
    let text = format!("{what} is larger than the limit of {} MiB", limit >> 20);
    io::Error::new(io::ErrorKind::FileTooLarge, text)
}
