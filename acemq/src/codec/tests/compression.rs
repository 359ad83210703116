//! Content encodings: damaged, mislabelled and oversized bodies.

use std::io::Write as _;

use bytes::Bytes;
use flate2::write::DeflateEncoder;
use proptest::prelude::*;

use crate::{
    claim_check::{ClaimCheck, MemoryClaimCheckStore},
    codec::{
        AnyFormat, ByType, Compression, Decode, Decompress, Encode, Json, RawBytes, Text,
        decode_encoded, has_encoding,
    },
    envelope::Envelope,
    error::ErrorKind,
    transport::Properties,
};

const BODY: &[u8] = br#""a body that is long enough to be cut in several places""#;

async fn read<T>(codec: &impl Decode<T>, encoding: &str, body: &[u8]) -> Result<T, String> {
    let properties = Properties {
        content_type: Some(codec.native_type().unwrap_or("application/json").into()),
        content_encoding: Some(encoding.to_owned()),
        ..Properties::default()
    };
    let body = Bytes::copy_from_slice(body);
    decode_encoded(codec, body, &properties, &Envelope::new("order")).await.map_err(|error| {
        assert_eq!(error.kind(), ErrorKind::Decode);
        error.to_string()
    })
}

async fn compress(compression: Compression, body: &[u8]) -> Bytes {
    compression.compress(Bytes::copy_from_slice(body)).await.unwrap()
}

fn raw_deflate(body: &[u8]) -> Bytes {
    let mut encoder = DeflateEncoder::new(Vec::new(), flate2::Compression::default());
    encoder.write_all(body).unwrap();
    encoder.finish().unwrap().into()
}

async fn forms(body: &[u8]) -> [Bytes; 3] {
    [
        compress(Compression::Gzip, body).await,
        compress(Compression::Deflate, body).await,
        raw_deflate(body),
    ]
}

#[tokio::test]
async fn damaged_deflate_is_never_partly_decoded() {
    let codec = Decompress::new(RawBytes::default());
    for body in forms(BODY).await {
        assert_eq!(read(&codec, "deflate", &body).await.unwrap(), BODY);
        let extended = [&body[..], b"more"].concat();
        for damaged in (0..body.len()).map(|end| &body[..end]).chain([&*extended]) {
            // Bytes that are no stream at all count as uncompressed.
            if let Ok(read) = read(&codec, "deflate", damaged).await {
                assert_eq!(read, damaged);
            }
        }
    }
}

#[tokio::test]
async fn decompression_limit_is_exact() {
    for body in forms(BODY).await {
        let limited = |limit| Decompress::new(Json).limit(limit);
        read::<String>(&limited(BODY.len()), "deflate", &body).await.unwrap();
        let error = read::<String>(&limited(BODY.len() - 1), "deflate", &body).await.unwrap_err();
        assert!(error.contains("expands to more than 55 bytes"), "{error}");
    }
}

#[tokio::test]
async fn decompression_stops_at_the_limit() {
    // 16 GiB, of which only the first 64 MiB may be produced.
    let bomb = compress(Compression::Gzip, &vec![b' '; 1 << 20]).await.repeat(16 << 10);
    let error = read::<String>(&AnyFormat, "gzip", &bomb).await.unwrap_err();
    assert!(error.contains("expands to more than 67108864 bytes"), "{error}");
}

#[tokio::test]
async fn bad_content_encoding_matters_only_if_decode_fails() {
    for (label, why) in [
        ("gzip", "does not match the body"),
        ("deflate", "does not match the body"),
        ("base64", "is not supported"),
    ] {
        read::<String>(&Json, label, BODY).await.unwrap();
        let error = read::<String>(&Json, label, b"ImEi").await.unwrap_err();
        assert_eq!(error, format!("the content encoding '{label}' {why}"));
    }
    let error = read::<String>(&Json, "zstd", BODY).await.unwrap_err();
    assert!(error.contains("'zstd' is not supported"), "{error}");
    let twice = compress(Compression::Gzip, &compress(Compression::Gzip, BODY).await).await;
    let error = read::<String>(&Json, "gzip, gzip", &twice).await.unwrap_err();
    assert!(error.contains("second layer"), "{error}");
}

#[tokio::test]
async fn spring_content_encoding_with_charset_decodes() {
    let latin1 = compress(Compression::Gzip, b"S\xf6der").await;
    for label in ["gzip, ISO-8859-1", "GZIP:ISO-8859-1"] {
        assert_eq!(read(&Text, label, &latin1).await.unwrap(), "Söder");
    }
}

#[tokio::test]
async fn raw_and_custom_codecs_skip_decompression() {
    struct Length;
    impl Decode<usize> for Length {
        fn accepts(&self, _: Option<&str>) -> bool {
            true
        }
        async fn decode(&self, body: Bytes, _: Option<&str>) -> crate::Result<usize> {
            Json.decode(body.clone(), None).await.map(|_: String| body.len())
        }
    }
    let body = compress(Compression::Gzip, BODY).await;
    for label in ["gzip", "zstd"] {
        assert_eq!(read(&RawBytes::default(), label, &body).await.unwrap(), body);
    }
    assert!(read(&Length, "gzip", &body).await.unwrap_err().contains("needs `Decompress`"));
    assert_eq!((Json, Length).decompression_limit(None), None);
    assert_eq!(read(&Decompress::new(Length), "gzip", &body).await, Ok(BODY.len()));
}

#[tokio::test]
async fn wrapping_codecs_decompress_too() {
    async fn check(writer: &impl Encode<str>, reader: &impl Decode<String>) {
        let body = compress(Compression::Gzip, &writer.encode("o-1").await.unwrap()).await;
        assert_eq!(read(reader, "gzip", &body).await.unwrap(), "o-1");
    }
    check(&Json, &ByType::new(Json).read("order", |id: String| id)).await;
    check(&Json, &(Json, Text)).await;
    let checked = ClaimCheck::new(Json, MemoryClaimCheckStore::new()).threshold(0);
    check(&checked, &checked).await;
}

#[test]
fn ordinary_content_encodings_skip_decompression() {
    let mut properties = Properties::default();
    properties.headers.insert("compression".to_owned(), "lossless".into());
    for label in [None, Some(""), Some("UTF-8"), Some("binary")] {
        properties.content_encoding = label.map(str::to_owned);
        assert!(!has_encoding(&properties), "{label:?}");
    }
}

proptest! {
    #[test]
    fn arbitrary_encoded_body_decodes_or_errors(
        start in prop::sample::select(vec![&b""[..], b"\x1f\x8b\x08", b"\x78\x9c", b"\xff\xfe"]),
        rest in any::<Vec<u8>>(),
        label in "(gzip|deflate|utf-16|gbk|.{0,4})([,:].{0,4})?",
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        // `read` checks the kind of the error.
        let _ = runtime.block_on(read::<String>(&AnyFormat, &label, &[start, &rest].concat()));
    }
}
