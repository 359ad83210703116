//! Compressing and decompressing bodies.

use std::io::{self, Read, Write as _};

use bytes::Bytes;
use flate2::{
    bufread::{DeflateDecoder, MultiGzDecoder, ZlibDecoder},
    write::{GzEncoder, ZlibEncoder},
};

use crate::{
    error::{Error, ErrorKind, Result},
    transport::Properties,
    util::counted,
};

/// The header in which kombu and Celery name the compression.
pub(super) const KOMBU_HEADER: &str = "compression";
/// Despite the name, the body is in the zlib format.
pub(super) const KOMBU_ZLIB: &str = "application/x-gzip";

/// Larger inputs are processed on the blocking pool. Either size takes a few milliseconds at worst,
/// since deflate expands at most 1,032 times.
const INLINE_COMPRESS: usize = 32 << 10;
const INLINE_DECOMPRESS: usize = 2 << 10;

/// A compression format for [`Publisher::compress`](crate::Publisher::compress). acemq consumers
/// read all of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Compression {
    /// gzip, with `content-encoding: gzip`.
    Gzip,
    /// zlib, with `content-encoding: deflate` as in HTTP.
    Deflate,
    /// zlib, with the `compression` header that kombu and Celery read instead of the property.
    Kombu,
}

impl Compression {
    pub(crate) fn label(self, properties: &mut Properties) {
        let name = match self {
            Self::Gzip => "gzip",
            Self::Deflate => "deflate",
            Self::Kombu => {
                properties.headers.insert(KOMBU_HEADER.to_owned(), KOMBU_ZLIB.into());
                return;
            }
        };
        // Spring AMQP expects the compression before the charset.
        properties.content_encoding = Some(match &properties.content_encoding {
            Some(charset) => format!("{name}, {charset}"),
            None => name.to_owned(),
        });
    }

    pub(crate) async fn compress(self, body: Bytes) -> Result<Bytes> {
        let compressed = offload(body.len() > INLINE_COMPRESS, move || {
            let level = flate2::Compression::default();
            if self == Self::Gzip {
                let mut encoder = GzEncoder::new(Vec::new(), level);
                encoder.write_all(&body).and_then(|()| encoder.finish())
            } else {
                let mut encoder = ZlibEncoder::new(Vec::new(), level);
                encoder.write_all(&body).and_then(|()| encoder.finish())
            }
        });
        compressed.await?.map(Bytes::from).map_err(|cause| {
            Error::new(ErrorKind::Encode, format!("cannot compress the body: {cause}"))
        })
    }
}

/// Decompresses gzip, zlib or, if `may_be_raw`, raw deflate. The body decides, because clients mix up
/// the labels. `None` if it is none of them: a label can outlive the body that it described.
pub(super) async fn decompress(
    body: Bytes,
    may_be_raw: bool,
    limit: usize,
) -> Result<Option<Bytes>> {
    let inflated =
        offload(body.len() > INLINE_DECOMPRESS, move || inflate(&body, may_be_raw, limit)).await?;
    let why = match inflated {
        Ok(Some(plain)) if plain.len() > limit => format!(
            "it expands to more than {}; raise the limit with `Decompress::limit`",
            counted(limit, "byte")
        ),
        Ok(plain) => return Ok(plain.map(Bytes::from)),
        Err(cause) => cause.to_string(),
    };
    Err(Error::new(ErrorKind::Decode, format!("cannot decompress the body: {why}")))
}

/// Stops one byte past the limit.
fn inflate(mut body: &[u8], may_be_raw: bool, limit: usize) -> io::Result<Option<Vec<u8>>> {
    let mut plain = Vec::new();
    let mut read = |decoder: &mut dyn Read| {
        decoder.take((limit as u64).saturating_add(1)).read_to_end(&mut plain)
    };
    let length = match *body {
        [0x1f, 0x8b, ..] => read(&mut MultiGzDecoder::new(&mut body))?,
        [method, flags, ..] if is_zlib(method, flags) => read(&mut ZlibDecoder::new(&mut body))?,
        _ if !may_be_raw || body.is_empty() => return Ok(None),
        // Raw deflate has no signature, so only a complete stream counts.
        _ => match read(&mut DeflateDecoder::new(&mut body)) {
            Ok(length) if length > limit || body.is_empty() => length,
            _ => return Ok(None),
        },
    };
    if length <= limit && !body.is_empty() {
        return Err(io::Error::other("data follows the compressed stream"));
    }
    Ok(Some(plain))
}

/// RFC 1950, section 2.2: deflate, a valid window, no preset dictionary, and the check bits.
fn is_zlib(method: u8, flags: u8) -> bool {
    method & 0x8f == 8
        && flags & 0x20 == 0
        && u16::from_be_bytes([method, flags]).is_multiple_of(31)
}

async fn offload<T: Send + 'static>(
    is_large: bool,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T> {
    if !is_large {
        return Ok(work());
    }
    tokio::task::spawn_blocking(work).await.map_err(|cause| match cause.try_into_panic() {
        Ok(panic) => std::panic::resume_unwind(panic),
        Err(_) => {
            Error::new(ErrorKind::Lost, "cannot process the body: the runtime is shutting down")
        }
    })
}
