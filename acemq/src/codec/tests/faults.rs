//! Encode and decode error messages.

use std::error::Error as _;

use ::bytes::Bytes;
use futures_util::FutureExt as _;
use serde::{Serialize, Serializer, ser::Error as _};

use super::{Decode, Encode, Format, Json, Text};
use crate::error::{Error, ErrorKind};

fn formats() -> Vec<Format> {
    let names = ["bytes", "json", "text", "toml", "xml", "yaml"];
    names.iter().filter_map(|name| name.parse().ok()).collect()
}

fn read<T: Send>(codec: &impl Decode<T>, body: &'static [u8]) -> Result<T, Error> {
    codec.decode(Bytes::from_static(body), None).now_or_never().unwrap()
}

const CHECKED: &str =
    "the body has a claim-check frame: wrap this codec in `ClaimCheck` with the publisher's store";
const SEALED: &str =
    "the body is encrypted: wrap this codec in `Encrypted` with the publisher's keys";
/// Frames and their hints. The last is long enough for a one-byte key ID, a nonce and a tag.
const FRAMES: [(&[u8], &str); 3] = [
    (b"\xac\x01\x00{\"f\": 1}", CHECKED),
    (b"\xac\x01\x018f14e45f-ceea-467f-9a1e-3f7a1c9a0b52", CHECKED),
    (b"\xae\x01\x01k............................", SEALED),
];

#[test]
fn decode_error_hints_at_unwrapped_frame() {
    for (body, hint) in FRAMES {
        for format in formats() {
            let name = match format {
                Format::Bytes | Format::Text => format.to_string(),
                _ => format.to_string().to_uppercase(),
            };
            let error = read::<u64>(&format, body).unwrap_err();
            assert_eq!(error.to_string(), format!("cannot read the body as {name}: {hint}"));
        }
        let error = read::<String>(&Text, body).unwrap_err();
        assert_eq!(error.to_string(), format!("cannot read the body as text: {hint}"));
        #[cfg(feature = "protobuf")]
        {
            let error = read::<()>(&crate::codec::Protobuf, body).unwrap_err();
            assert_eq!(error.to_string(), format!("cannot read the body as Protobuf: {hint}"));
        }
        #[cfg(feature = "avro")]
        {
            // Avro keeps its own error, because a datum can start like a frame by chance.
            let avro = crate::codec::Avro::fixed(r#"["null", "string"]"#).unwrap();
            let error = read::<String>(&avro, body).unwrap_err().to_string();
            let start = "cannot read the body with schema union: index ";
            assert!(error.starts_with(start) && error.ends_with(hint), "{error}");
            let reader = crate::codec::AvroReader::new(crate::schema::MemorySchemaRegistry::new());
            let error = read::<String>(&reader, body).unwrap_err().to_string();
            assert_eq!(error, format!("cannot read a registered Avro body: {hint}"));
        }
    }
}

#[cfg(feature = "avro")]
#[test]
fn avro_body_with_frame_prefix_decodes() {
    let avro = crate::codec::Avro::fixed(
        r#"{"type": "record", "name": "R", "fields": [
        {"name": "a", "type": "long"}, {"name": "b", "type": "boolean"}]}"#,
    );
    let read: serde_json::Value = read(&avro.unwrap(), b"\xac\x01\x01").unwrap();
    assert_eq!(read, serde_json::json!({"a": 86, "b": true}));
}

#[test]
fn partial_frame_prefix_gives_no_hint() {
    let bodies: [&[u8]; 5] =
        [b"\xac", b"\xac\x01", b"\xac\x01\x02{}", b"\xae\x01\x00", b"\xae\x01\x05kkkkk"];
    for body in bodies {
        let error = read::<u64>(&Json, body).unwrap_err().to_string();
        assert!(!error.contains("wrap this codec"), "{error}");
    }
}

#[cfg(feature = "encryption")]
#[test]
fn frame_hint_is_given_around_and_inside_encryption() {
    let keys = crate::encryption::Keyring::new("k", [7; 32]).unwrap();
    let codec = crate::encryption::Encrypted::new(Json, keys.clone());
    let error = read::<u64>(&codec, FRAMES[0].0).unwrap_err().to_string();
    assert_eq!(error, format!("cannot decrypt the body: {CHECKED}"));

    let store = crate::claim_check::MemoryClaimCheckStore::new();
    let raw = crate::encryption::Encrypted::new(super::RawBytes::default(), keys.clone());
    let inside =
        crate::encryption::Encrypted::new(crate::claim_check::ClaimCheck::new(Json, store), keys);
    let body = raw.encode(FRAMES[0].0).now_or_never().unwrap().unwrap();
    let error = Decode::<u64>::decode(&codec, body.clone(), None).now_or_never().unwrap();
    assert!(error.unwrap_err().to_string().ends_with(CHECKED));
    // With the wrapper in place, the inner error is withheld as usual.
    let error = Decode::<String>::decode(&inside, body, None).now_or_never().unwrap().unwrap_err();
    assert!(!error.to_string().contains("wrap this codec"), "{error}");
}

#[test]
fn invalid_utf8_error_gives_offset_not_payload() {
    let body = b"secret\xff";
    let errors = [
        read::<String>(&Text, body).unwrap_err(),
        read::<String>(&Format::Text, body).unwrap_err(),
    ];
    for error in errors {
        assert_eq!(
            error.to_string(),
            "cannot read the body as text: not valid UTF-8 after 6 bytes"
        );
        // 115 is `s`. The standard library's error would show the bytes.
        assert!(error.source().is_none() && !format!("{error:?}").contains("115"), "{error:?}");
    }
    let error = read::<String>(&Text, b"a\xff").unwrap_err();
    assert!(error.to_string().ends_with("after 1 byte"), "{error}");
}

#[test]
fn codec_errors_do_not_repeat_cause_as_source() {
    struct Unwilling;
    impl Serialize for Unwilling {
        fn serialize<S: Serializer>(&self, _: S) -> Result<S::Ok, S::Error> {
            Err(S::Error::custom("not for sale"))
        }
    }
    let once = |error: Error| {
        assert!(error.source().is_none(), "{error:?}");
    };
    for format in formats() {
        let error = format.encode(&Unwilling).now_or_never().unwrap().unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Encode);
        once(error);
        once(read::<u64>(&format, b"\xff").unwrap_err());
    }
    #[cfg(feature = "avro")]
    {
        let avro = crate::codec::Avro::fixed(r#""long""#).unwrap();
        once(avro.encode(&Unwilling).now_or_never().unwrap().unwrap_err());
        once(read::<u64>(&avro, b"").unwrap_err());
    }
    #[cfg(feature = "protobuf")]
    once(read::<()>(&crate::codec::Protobuf, b"\xff").unwrap_err());
}

#[cfg(feature = "yaml")]
#[test]
fn yaml_aliases_cannot_nest_beyond_the_limit() {
    let nested = |inner: &str| format!("{}{inner}{}", "[".repeat(30), "]".repeat(30));
    let body = Bytes::from(format!("a: &a {}\nb: {}", nested(""), nested("*a")));
    let read = Decode::<serde_json::Value>::decode(&crate::codec::Yaml, body, None).now_or_never();
    let error = read.unwrap().unwrap_err();
    assert!(error.to_string().contains("nested more than 48 levels"), "{error}");
    assert!(!error.is_mismatch());
}

#[cfg(feature = "yaml")]
#[test]
fn yaml_limit_errors_use_acemq_wording() {
    let read = |body: String| {
        let body = Bytes::from(body);
        let read =
            Decode::<serde_json::Value>::decode(&crate::codec::Yaml, body, None).now_or_never();
        let error = read.unwrap().unwrap_err().to_string();
        error.strip_prefix("cannot read the body as YAML: ").unwrap().to_owned()
    };
    let mut bomb = "a: &a [x, x, x, x, x, x, x, x, x]\n".to_owned();
    for (name, last) in ('b'..='i').zip('a'..) {
        bomb += &format!("{name}: &{name} [{}]\n", vec![format!("*{last}"); 9].join(", "));
    }
    let block: String = (0..50).map(|level| format!("{}a:\n", " ".repeat(level))).collect();
    for (body, fault) in [
        ("[".repeat(100), "nested more than 48 levels deep at line 1 column 49"),
        (block, "nested more than 48 levels deep at line 49"),
        (bomb, "aliases expand to more than 100000 nodes at line "),
        ("a: &a [*a]".to_owned(), "an anchor refers to itself at line 1"),
        ("a: 1\n---\na: 2\n".to_owned(), "more than one document"),
        (format!("- &a x\n{}", "- *a\n".repeat(50_001)), "more than 50000 aliases at line "),
    ] {
        let said = read(body);
        assert!(said.starts_with(fault), "{said}");
    }
}

#[cfg(all(feature = "toml", feature = "xml", feature = "yaml"))]
#[test]
fn decode_errors_quote_no_key_tag_or_markup() {
    use std::collections::BTreeMap;

    #[derive(Debug, serde::Deserialize)]
    #[expect(dead_code, reason = "it is only decoded")]
    struct Account {
        balances: Option<BTreeMap<String, u8>>,
        owners: Option<BTreeMap<String, BTreeMap<String, u8>>>,
        payments: Option<BTreeMap<String, Payment>>,
        payment: Option<Payment>,
    }

    #[derive(Debug, serde::Deserialize)]
    #[expect(dead_code, reason = "it is only decoded")]
    enum Payment {
        Card { number: u8 },
        Split(u8, u8),
    }

    let bodies = [
        (Format::Xml, "<a><note>Ann <ann@example.com></note></a>"),
        (Format::Xml, "<a></a></ann@example.com>"),
        (Format::Xml, "<a link='?to=1&ann@example.com;'/>"),
        (Format::Xml, "<a><balances><ann>1</ann><ann>2</ann></balances></a>"),
        (Format::Xml, "<a><balances><ann><b/></ann></balances></a>"),
        (Format::Xml, "<a><balances><ann xsi:nil='true'/></balances></a>"),
        (Format::Xml, "<a><owners><ann>text</ann></owners></a>"),
        (Format::Xml, "<a><payments><ann><Card/><Split/></ann></payments></a>"),
        (Format::Toml, "[balances]\n'ann@example.com' = 'none'"),
        (Format::Toml, "[balances]\n'ann@example.com' = 1\n'ann@example.com' = 2"),
        (Format::Toml, "[payment.Card]\n'ann@example.com' = 1"),
        (Format::Toml, "[payment.Split]\n'ann@example.com' = 1"),
        (Format::Yaml, "balances:\n  ann@example.com: 1\n  ann@example.com: 2"),
        (Format::Yaml, "note: !ann@example.com"),
        (Format::Yaml, "payment: !ann Card"),
        (Format::Yaml, "payment: !!ann Card"),
        (Format::Yaml, "payment: ann@example.com"),
        (Format::Yaml, "!ann payment: 1"),
        (Format::Yaml, "note: *ann"),
    ];
    let errors =
        bodies.map(|(format, body)| read::<Account>(&format, body.as_bytes()).unwrap_err());
    let texts = errors.iter().map(ToString::to_string);
    let quoting: Vec<_> = texts.filter(|text| text.replace("cannot", "").contains("ann")).collect();
    assert!(quoting.is_empty(), "{quoting:#?}");

    let error = read::<Account>(&Format::Toml, b"\n[balances]\nann = 'none'").unwrap_err();
    assert!(error.to_string().ends_with("expected u8 at line 3 column 7"), "{error}");
}
