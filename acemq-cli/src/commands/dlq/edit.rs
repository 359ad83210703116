//! Replaying one dead letter with an edited body.
//!
//! The new body must be well-formed if the content type is JSON, YAML, TOML or XML. Text is sent as
//! UTF-8, so it is refused if the content type or an XML declaration names a charset in which it
//! would read differently. `--content-type` skips both checks.
//!
//! The new body is supplied uncompressed. If the original is encrypted or a claim check,
//! `--content-type` is required.

use std::path::PathBuf;

use acemq::{
    QueueInfo,
    claim_check::ClaimCheck,
    encryption::Encrypted,
    replay::{BodyView, QueuedMessage},
    text_file,
};
use bytes::Bytes;
use clap::{Args, builder::NonEmptyStringValueParser};

use super::{filter::Filter, queues::Queues};
use crate::{
    exit::Exit,
    failure::{Failure, Result},
    input,
};

#[derive(Args, Debug)]
pub(super) struct EditArguments {
    /// Replace the body of the one matching message with this file, or - for standard input
    #[arg(long, value_name = "FILE", conflicts_with = "limit")]
    body_file: Option<PathBuf>,
    /// Content type of the new body, which is then sent unchecked [default: that of the original]
    #[arg(long, value_name = "TYPE", requires = "body_file", value_parser = NonEmptyStringValueParser::new())]
    content_type: Option<String>,
}

/// A new body as it was read.
pub(super) struct Edit {
    file: PathBuf,
    body: Bytes,
    pub(super) content_type: Option<String>,
}

impl EditArguments {
    pub(super) async fn read(self) -> Result<Option<Edit>> {
        let Self { body_file: Some(file), content_type } = self else { return Ok(None) };
        input::blocking(|| Ok(Some(Edit { body: input::read(&file)?, file, content_type }))).await
    }
}

impl Edit {
    /// Finds the one message that matches, and returns its fingerprint and its new body.
    pub(super) async fn prepare(
        &self,
        queue: &QueueInfo,
        filter: &Filter,
        queues: &Queues<'_>,
    ) -> Result<(String, Bytes)> {
        let mut found = Vec::new();
        let keep = |message| {
            found.push(message);
            true
        };
        queues.matches(queue, filter, Some(2), keep).await?;
        let name = &queue.name;
        let original = match &found[..] {
            [original] => original,
            [] => {
                let text = format!("there is no matching message in \"{name}\"");
                return Err(Failure::new(Exit::NotFound, text)
                    .help("list the messages with `acemq dlq list QUEUE`"));
            }
            _ => {
                let text =
                    format!("--body-file needs one message, but several in \"{name}\" match");
                return Err(Failure::usage(text).help("select it with --id or --position"));
            }
        };
        let content_type = self.content_type.as_deref();
        let body = match content_type {
            None => self.decoded_like(original)?,
            Some(_) => self.body.clone(),
        };
        check_edit(original, &body, content_type)
            .map_err(|failure| failure.during(input::name(&self.file)))?;
        Ok((original.fingerprint(), body))
    }

    fn decoded_like(&self, original: &QueuedMessage) -> Result<Bytes> {
        let is_text = match original.content_type() {
            // XML declares its own encoding.
            Some(xml) if xml.contains("xml") => false,
            Some(content_type) => {
                !matches!(BodyView::of(Some(content_type), b""), BodyView::Bytes(_))
            }
            None => matches!(original.view(), BodyView::Json(_)),
        };
        if !is_text {
            return Ok(self.body.clone());
        }
        let text = text_file::decode(&self.body);
        Ok(text.map_err(|error| input::unreadable(&self.file, &error))?.into())
    }
}

/// Refuses a body that the consumers of `original` could not decode, since the replay deletes the
/// original. An explicit `content_type` accepts any bytes.
pub(crate) fn check_edit(
    original: &QueuedMessage,
    body: &[u8],
    content_type: Option<&str>,
) -> Result {
    if content_type.is_some() {
        return Ok(());
    }
    let is_json = matches!(original.view(), BodyView::Json(_));
    let old = original.body();
    let checked = if Encrypted::key_id_of(old).is_some()
        || ClaimCheck::key_of(old).is_some()
        || ClaimCheck::inline_payload_of(old).is_some()
    {
        Err("the original body is encrypted or a claim check".to_owned())
    } else if body.trim_ascii().is_empty() {
        Err("the new body is empty".to_owned())
    } else if body.starts_with(b"\x1f\x8b") && original.properties().content_encoding().is_some() {
        Err("the new body must not be compressed".to_owned())
    } else if let Some(charset) = misleading_charset(original.content_type(), body) {
        Err(format!("the new body is UTF-8, but its content type names the charset {charset}"))
    } else if let Some(encoding) = misleading_declaration(body) {
        Err(format!("the new body is UTF-8, but its XML declaration names the encoding {encoding}"))
    } else {
        let content_type = original.content_type().or_else(|| is_json.then_some(input::JSON));
        content_type.map_or(Ok(()), |content_type| input::check_syntax(body, content_type))
    };
    checked.map_err(|why| Failure::usage(why).help(input::SEND_UNCHECKED))
}

/// The content type's charset, if a consumer that applies it to UTF-8 text would read other text.
fn misleading_charset<'a>(content_type: Option<&'a str>, body: &[u8]) -> Option<&'a str> {
    // UTF-16 can be valid UTF-8 too, but then has zero bytes.
    let text = str::from_utf8(body).ok().filter(|text| !text.contains('\0'))?;
    let charset = content_type?.split(';').skip(1).find_map(|parameter| {
        let (name, value) = parameter.split_once('=')?;
        name.trim().eq_ignore_ascii_case("charset").then(|| value.trim().trim_matches('"'))
    })?;
    let is_wide = ["utf16", "utf32", "ucs", "unicode"].iter().any(|wide| is_named(charset, wide));
    (is_wide || !text.is_ascii() && !is_named(charset, "utf8")).then_some(charset)
}

/// The same for an XML declaration. .NET declares UTF-16 in UTF-8 bodies, so ASCII always passes.
fn misleading_declaration(body: &[u8]) -> Option<&str> {
    let text = str::from_utf8(body).ok().filter(|text| !text.is_ascii())?;
    let (declaration, _) = text.trim_start().strip_prefix("<?xml ")?.split_once("?>")?;
    let encoding = declaration.split_once("encoding")?.1.split(['"', '\'']).nth(1)?;
    (!is_named(encoding, "utf8")).then_some(encoding)
}

/// Whether a charset's name starts with `family`, ignoring case and separators.
fn is_named(charset: &str, family: &str) -> bool {
    charset.to_ascii_lowercase().replace(['-', '_'], "").starts_with(family)
}
