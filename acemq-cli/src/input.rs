//! Reading files and standard input. Text is decoded by [`text_file`], as in the library.
//!
//! Text is UTF-8, or UTF-16 with a byte order mark, with LF or CRLF line endings. Other encodings
//! are not guessed. A body may have 512 MiB, a line of `publish --lines` 192 MiB, and a config,
//! topology, schema, secret or PEM file 32 MiB. A stream of JSON objects has no limit.
//!
//! - A `.json`, `.yaml`, `.toml` or `.txt` body, and JSON under any other name, is sent as UTF-8
//!   without a byte order mark. JSON, YAML, TOML and XML must be well-formed. `--content-type`
//!   sends the bytes unchanged, also those of `--lines`, which skips blank lines.
//! - A schema is registered without its byte order mark, but with its whitespace and line endings.
//! - A URL or password file has one line. Blank lines and trailing whitespace are ignored, and in a
//!   PEM file so is indentation.

mod objects;

use std::{
    fs::{self, File},
    io::{self, IsTerminal as _, Read},
    path::{Path, PathBuf},
};

use acemq::{
    Json,
    codec::{Decode, Toml, Xml, Yaml},
    text_file,
};
use bytes::Bytes;
use futures_util::FutureExt as _;
use serde::de::{DeserializeOwned, IgnoredAny};

pub(crate) use self::objects::objects;
use crate::failure::{Failure, Result};

pub(crate) const JSON: &str = "application/json";
pub(crate) const TEXT: &str = "text/plain; charset=utf-8";
pub(crate) const BYTES: &str = "application/octet-stream";
const XML: &str = "application/xml";

/// The largest body in bytes: the highest `max_message_size` that RabbitMQ allows.
const BODY_LIMIT: usize = 512 << 20;
/// The largest line in bytes. It exceeds RabbitMQ 3's default maximum of 128 MiB for a body.
pub(crate) const LINE_LIMIT: usize = 192 << 20;

pub(crate) const SEND_UNCHECKED: &str = "fix it, or pass --content-type to send it unchanged";

/// Opens a file, or standard input for `-`.
pub(crate) fn open(file: &Path) -> Result<Box<dyn Read>> {
    if is_standard_input(file) {
        return Ok(Box::new(io::stdin()));
    }
    Ok(Box::new(File::open(file).map_err(|error| unreadable(file, &error))?))
}

/// The bytes of a body, unchanged.
pub(crate) fn read(file: &Path) -> Result<Bytes> {
    let is_too_large = |about: fs::Metadata| about.len() > BODY_LIMIT as u64;
    let read = match !is_standard_input(file) && fs::metadata(file).is_ok_and(is_too_large) {
        true => Err(too_large("it", BODY_LIMIT)),
        false => text_file::read_bytes(open(file)?, BODY_LIMIT),
    };
    Ok(read.map_err(|error| unreadable(file, &error))?.into())
}

/// The text of a file that is not a message.
pub(crate) fn read_text(file: &Path) -> Result<String> {
    let read = text_file::read_bytes(open(file)?, text_file::LIMIT);
    read.and_then(|bytes| text_file::decode(&bytes)).map_err(|error| unreadable(file, &error))
}

/// A body and its content type. With an explicit `content_type` the bytes are unchanged. Otherwise
/// text is converted to UTF-8, and must be valid in the format of the file's extension.
pub(crate) fn read_body(file: &Path, content_type: Option<&str>) -> Result<(Bytes, String)> {
    let bytes = read(file)?;
    if let Some(content_type) = content_type {
        return Ok((bytes, content_type.to_owned()));
    }
    let Some(content_type) = content_type_by_name(file) else {
        // Binary data may start like a BOM, so only JSON is converted.
        let json = text_file::decode(&bytes).ok();
        let json = json.filter(|text| content_type_of(text.as_bytes()) == JSON);
        let body = json.map_or(bytes, Bytes::from);
        let content_type = content_type_of(&body).to_owned();
        return Ok((body, content_type));
    };
    let invalid = |why| Failure::usage(format!("{}: {why}", name(file))).help(SEND_UNCHECKED);
    let body = match content_type {
        // XML declares its own encoding.
        XML => bytes,
        _ => text_file::decode(&bytes).map_err(|error| invalid(error.to_string()))?.into(),
    };
    check_syntax(&body, content_type).map_err(invalid)?;
    Ok((body, content_type.to_owned()))
}

/// The body and content type of one message, from the argument, the file or standard input.
pub(crate) async fn body(
    argument: Option<String>,
    file: Option<PathBuf>,
    content_type: Option<String>,
) -> Result<(Bytes, String)> {
    if let Some(body) = argument {
        let guessed = || content_type_of(body.as_bytes()).to_owned();
        let content_type = content_type.unwrap_or_else(guessed);
        return Ok((body.into(), content_type));
    }
    let file = files_or_standard_input(Vec::from_iter(file))?.remove(0);
    blocking(move || read_body(&file, content_type.as_deref())).await
}

/// Fails if consumers could not decode a JSON, TOML, XML or YAML body.
pub(crate) fn check_syntax(body: &[u8], content_type: &str) -> std::result::Result<(), String> {
    fn fault(codec: &impl Decode<IgnoredAny>, body: &[u8], content_type: &str) -> Option<String> {
        let content_type = Some(content_type);
        let body = codec.accepts(content_type).then(|| Bytes::copy_from_slice(body))?;
        // These codecs never wait.
        Some(codec.decode(body, content_type).now_or_never()?.err()?.to_string())
    }
    fault(&Json, body, content_type)
        .or_else(|| fault(&Toml, body, content_type))
        .or_else(|| fault(&Xml::default(), body, content_type))
        .or_else(|| fault(&Yaml, body, content_type))
        .map_or(Ok(()), Err)
}

/// Parses TOML. The error names the line but does not quote it, because it may hold a password.
pub(crate) fn parse_toml<T: DeserializeOwned>(text: &str) -> std::result::Result<T, String> {
    toml::from_str(text).map_err(|error| {
        let before = error.span().and_then(|span| text.get(..span.start));
        let line = before.map(|before| format!("line {}: ", before.matches('\n').count() + 1));
        format!("{}{}", line.unwrap_or_default(), error.message())
    })
}

/// A JSON error without its line number, for JSON that is one line of a file.
pub(crate) fn json_fault(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let cause = text.rsplit_once(" at line ").map_or(&*text, |(cause, _)| cause);
    format!("{cause} at column {}", error.column())
}

/// Reads on a blocking thread, so that Ctrl-C works while standard input is awaited.
pub(crate) async fn blocking<T: Send + 'static>(
    read: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(read).await.map_err(io::Error::from)?
}

/// Checks that all files exist before any is processed.
pub(crate) fn check(files: &[PathBuf]) -> Result {
    for file in files.iter().filter(|file| !is_standard_input(file)) {
        fs::metadata(file).map_err(|error| unreadable(file, &error))?;
    }
    Ok(())
}

pub(crate) fn unreadable(file: &Path, error: &io::Error) -> Failure {
    let failure = Failure::usage(format!("read {}: {error}", name(file)));
    match error.kind() {
        // These errors include their own advice.
        io::ErrorKind::InvalidData => failure,
        io::ErrorKind::FileTooLarge => failure.help("check that this is the right input"),
        _ => failure.help("check that the file exists and is readable"),
    }
}

fn too_large(what: &str, limit: usize) -> io::Error {
    let text = format!("{what} is larger than the limit of {} MiB", limit >> 20);
    io::Error::new(io::ErrorKind::FileTooLarge, text)
}

/// A file's name in errors.
pub(crate) fn name(file: &Path) -> String {
    if is_standard_input(file) { "standard input".to_owned() } else { file.display().to_string() }
}

/// A line's location in errors.
pub(crate) fn place(file: &Path, line: u64) -> String {
    match is_standard_input(file) {
        true => format!("line {line}"),
        false => format!("{} line {line}", file.display()),
    }
}

pub(crate) fn is_standard_input(file: &Path) -> bool {
    file.as_os_str() == "-"
}

/// Defaults to standard input, unless that is a terminal.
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

fn content_type_by_name(file: &Path) -> Option<&'static str> {
    match &*file.extension()?.to_str()?.to_ascii_lowercase() {
        "json" => Some(JSON),
        "xml" => Some(XML),
        "yaml" | "yml" => Some("application/yaml"),
        "toml" => Some("application/toml"),
        "txt" => Some(TEXT),
        _ => None,
    }
}

/// Guesses the content type from the body.
pub(crate) fn content_type_of(body: &[u8]) -> &'static str {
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
    fn content_type_is_guessed_from_name_then_body() {
        for (file, body, expected) in [
            ("a.xml", &b"{}"[..], XML),
            ("a.JSON", b"{", JSON),
            ("a", b"{}", JSON),
            ("-", b"12", JSON),
            ("-", b"hello", TEXT),
            ("-", b"\xff\x00", BYTES),
        ] {
            let by_name = content_type_by_name(Path::new(file));
            assert_eq!(by_name.unwrap_or_else(|| content_type_of(body)), expected, "{file}");
        }
    }
}
