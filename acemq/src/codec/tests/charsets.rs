//! Byte order marks, declared charsets and loose labels.

use bytes::Bytes;
use futures_util::FutureExt as _;
use serde_json::{Value, json};

use crate::codec::{AnyFormat, Decode, Json, LenientJson, Text};

fn read<T>(codec: &impl Decode<T>, content_type: &str, body: &[u8]) -> Result<T, String> {
    assert!(codec.accepts(Some(content_type)), "{content_type}");
    let decoded = codec.decode(Bytes::copy_from_slice(body), Some(content_type));
    decoded.now_or_never().unwrap().map_err(|error| error.to_string())
}

fn utf16(text: &str, order: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(order).collect()
}

#[test]
fn text_formats_honour_bom_and_charset() {
    for (essence, text) in [
        ("application/json", r#"{"name":"Söder"}"#),
        #[cfg(feature = "yaml")]
        ("application/yaml", "name: Söder"),
        #[cfg(feature = "toml")]
        ("application/toml", "name = 'Söder'"),
        #[cfg(feature = "xml")]
        ("application/xml", "<a><name>Söder</name></a>"),
    ] {
        let marked = format!("\u{feff}{text}");
        let latin1: Vec<u8> = text.chars().map(|letter| letter as u8).collect();
        for (parameters, body) in [
            ("", marked.as_bytes().to_vec()),
            ("", utf16(&marked, u16::to_le_bytes)),
            ("; charset=iso-8859-1", utf16(&marked, u16::to_be_bytes)),
            ("; charset=utf-16", utf16(text, u16::to_le_bytes)),
            ("; charset=utf-16be", utf16(text, u16::to_be_bytes)),
            ("; v=1;Charset=\"ISO-8859-1\"", latin1.clone()),
            ("; charset=cp1252", latin1.clone()),
        ] {
            let content_type = format!("{essence}{parameters}");
            let read = read::<Value>(&AnyFormat, &content_type, &body);
            assert_eq!(read, Ok(json!({ "name": "Söder" })), "{content_type} {body:?}");
        }
        assert!(read::<Value>(&AnyFormat, essence, &latin1).is_err(), "it is not guessed");
        for label in ["utf-16", "none"] {
            let content_type = format!("{essence}; charset={label}");
            // Not a `Value`, because YAML reads any garbled text as a string.
            let read = read::<serde_json::Map<_, _>>(&AnyFormat, &content_type, text.as_bytes());
            assert!(read.is_err(), "{content_type}");
        }
    }
}

#[test]
fn text_charset_is_converted_or_rejected() {
    for (charset, body, expected) in [
        ("utf-8", &b"\xef\xbb\xbfhi"[..], Ok("hi")),
        ("iso-8859-1", b"\x80\xe9", Ok("€é")),
        ("iso-8859-1", "é".as_bytes(), Ok("Ã©")),
        ("windows-1252", b"\x80\xe9", Ok("€é")),
        ("Shift_JIS", b"\x93\xfa\x96\x7b", Ok("日本")),
        // Valid UTF-8 too.
        ("utf-16le", b"`O}Y", Ok("你好")),
        ("utf-16le", b"h\0i", Err("not valid UTF-16LE")),
        ("Shift_JIS", b"\x93", Err("not valid Shift_JIS")),
        ("utf-8", b"h\xe9", Err("not valid UTF-8 after 1 byte")),
        ("ebcdic", b"\x88\x89", Err("the charset 'ebcdic' is not supported")),
        ("utf-32", b"h\0\0\0", Err("the charset 'utf-32' is not supported")),
        ("utf-8", b"\xff\xfe\0\0h\0\0\0", Err("the charset 'UTF-32' is not supported")),
    ] {
        let content_type = format!("text/plain; charset={charset}");
        for text in [read(&Text, &content_type, body), read(&AnyFormat, &content_type, body)] {
            match expected {
                Ok(expected) => assert_eq!(text.as_deref(), Ok(expected)),
                Err(why) => assert!(text.as_ref().unwrap_err().contains(why), "{text:?}"),
            }
        }
    }
}

#[test]
fn lenient_json_accepts_loose_content_types() {
    #[derive(Debug, PartialEq, serde::Deserialize)]
    struct Order {
        id: u8,
    }
    let body = br#"{"id":7}"#;
    for label in ["text/plain; charset=utf-8", "application/octet-stream"] {
        assert_eq!(read(&LenientJson, label, body), Ok(Order { id: 7 }));
        assert!(!Decode::<Order>::accepts(&Json, Some(label)));
        assert!(read::<Order>(&AnyFormat, label, body).unwrap_err().contains("`LenientJson`"));
    }
    assert!(Decode::<Order>::accepts(&LenientJson, None));
    assert!(!Decode::<Order>::accepts(&LenientJson, Some("application/xml")));
}
