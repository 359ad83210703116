//! Bodies of messages from arguments, files and standard input.

use std::{
    fs,
    io::{self, IsTerminal as _, Read as _},
    path::{Path, PathBuf},
};

use bytes::Bytes;
use serde::de::IgnoredAny;

use crate::failure::{Failure, Result};

pub(crate) const JSON: &str = "application/json";
pub(crate) const TEXT: &str = "text/plain; charset=utf-8";
pub(crate) const BYTES: &str = "application/octet-stream";

/// A file, or standard input for `-`.
pub(crate) fn read(file: &Path) -> Result<Bytes> {
    if is_standard_input(file) {
        return read_standard_input();
    }
    let read = fs::read(file).map_err(|error| unreadable(file, &error))?;
    Ok(read.into())
}

/// As [`read`], on a thread of its own: Ctrl-C is heard while standard input is waited for.
pub(crate) async fn read_aside(file: PathBuf) -> Result<Bytes> {
    tokio::task::spawn_blocking(move || read(&file)).await.map_err(io::Error::from)?
}

/// Whether the files are there, before anything is done with the first of them.
pub(crate) fn check(files: &[PathBuf]) -> Result {
    for file in files.iter().filter(|file| !is_standard_input(file)) {
        fs::metadata(file).map_err(|error| unreadable(file, &error))?;
    }
    Ok(())
}

pub(crate) fn unreadable(file: &Path, error: &io::Error) -> Failure {
    Failure::usage(format!("read {}: {error}", file.display()))
        .help("check that the file exists and is readable")
}

pub(crate) fn read_standard_input() -> Result<Bytes> {
    let mut body = Vec::new();
    io::stdin().lock().read_to_end(&mut body)?;
    Ok(body.into())
}

pub(crate) fn is_standard_input(file: &Path) -> bool {
    file.as_os_str() == "-"
}

/// What to read where no file is named: standard input, unless it is a terminal at which nobody
/// was told to type.
pub(crate) fn files_or_standard_input(files: Vec<PathBuf>) -> Result<Vec<PathBuf>> {
    if !files.is_empty() {
        return Ok(files);
    }
    if io::stdin().is_terminal() {
        return Err(Failure::usage("no message body given")
            .help("pass it as an argument, with --file FILE, or on standard input"));
    }
    Ok(vec![PathBuf::from("-")])
}

/// The content type of a body of which nobody said it: by the file's name, or else by what it is.
pub(crate) fn content_type_of(file: Option<&Path>, body: &[u8]) -> &'static str {
    let extension = file.and_then(Path::extension).and_then(|extension| extension.to_str());
    match extension.map(str::to_ascii_lowercase).as_deref() {
        Some("json") => return JSON,
        Some("xml") => return "application/xml",
        Some("yaml" | "yml") => return "application/yaml",
        Some("toml") => return "application/toml",
        Some("txt") => return TEXT,
        _ => {}
    }
    match std::str::from_utf8(body) {
        Ok(text) if serde_json::from_str::<IgnoredAny>(text).is_ok() => JSON,
        Ok(_) => TEXT,
        Err(_) => BYTES,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_content_type_is_guessed_by_the_name_and_else_by_the_body() {
        for (file, body, expected) in [
            (Some("a.xml"), &b"{}"[..], "application/xml"),
            (Some("a.JSON"), b"{", JSON),
            (Some("a"), b"{}", JSON),
            (None, b"12", JSON),
            (None, b"hello", TEXT),
            (None, b"\xff\x00", BYTES),
        ] {
            assert_eq!(content_type_of(file.map(Path::new), body), expected, "{file:?}");
        }
    }
}
