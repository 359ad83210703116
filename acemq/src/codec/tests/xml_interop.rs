//! The XML forms that Jackson and .NET use for nulls, lists and encodings.

use std::{collections::BTreeMap, fmt::Debug};

use futures_util::FutureExt as _;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    codec::{Encode as _, Xml, xml::from_slice},
    error::Result,
};

const XSI: &str = "http://www.w3.org/2001/XMLSchema-instance";

#[derive(Serialize, Deserialize)]
struct Root<T> {
    f: T,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Line {
    sku: Option<String>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Status {
    New,
    Paid(u8),
}

fn line(sku: &str) -> Line {
    Line { sku: Some(sku.to_owned()) }
}

fn field<T: DeserializeOwned>(xml: &str) -> Result<T> {
    from_slice(format!("<r xmlns:xsi='{XSI}'>{xml}</r>").as_bytes(), None).map(|Root { f }| f)
}

#[track_caller]
fn reads<T: DeserializeOwned + PartialEq + Debug>(xml: &str, expected: T) {
    assert_eq!(field::<T>(xml).unwrap(), expected, "{xml}");
}

#[test]
fn xsi_nil_decodes_as_none() {
    for nil in ["<f xsi:nil='true' />", &format!("<f p2:nil='1' xmlns:p2='{XSI}'></f>")] {
        reads(nil, None::<i32>);
        reads(nil, None::<String>);
        reads(nil, None::<Line>);
        reads(nil, None::<Vec<Line>>);
        reads(nil, vec![None::<Line>]);
        reads(nil, serde_json::Value::Null);
        for error in [
            field::<String>(nil).unwrap_err(),
            field::<Line>(nil).unwrap_err(),
            field::<Vec<Line>>(nil).unwrap_err(),
            field::<Vec<String>>(nil).unwrap_err(),
        ] {
            assert!(error.to_string().contains("`f` is nil"), "{error}");
        }
    }
    for other in ["<f xsi:nil='false'/>", "<f nil='true'/>", "<f a:nil='true' xmlns:a='urn:a'/>"] {
        reads(other, Some(String::new()));
    }
}

#[test]
fn wrapped_lists_are_unwrapped() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct Flat {
        #[serde(flatten)]
        line: Line,
    }
    reads("<f/>", Vec::<String>::new());
    reads("<f />", Vec::<Line>::new());
    for item in ["f", "Line", "OrderLine"] {
        let wrap = |items: &[&str]| {
            let items: String =
                items.iter().map(|text| format!("\n <{item}>{text}</{item}>")).collect();
            format!("<f>{items}\n</f>")
        };
        reads(&wrap(&["a", ""]), vec!["a".to_owned(), String::new()]);
        reads(&wrap(&["1"]), Some(vec![1]));
        reads(&wrap(&["1", "2"]), [1, 2]);
        reads(&wrap(&["New", "New"]), vec![Status::New, Status::New]);
        reads(&wrap(&["<sku>a</sku>"]), vec![line("a")]);
        reads(&wrap(&["<sku>a</sku>", "<sku>b</sku>"]), vec![line("a"), line("b")]);
    }
    reads("<f><int xsi:nil='true'/><int>1</int></f>", vec![None, Some(1)]);
    reads("<f><Book sku='a'/><Toy sku='b'/></f>", vec![line("a"), line("b")]);
    reads("<f><Flat><sku>a</sku></Flat></f>", vec![Flat { line: line("a") }]);
    assert!(field::<Vec<String>>("<f><a>1</a><b>2</b></f>").is_err());
    // A wrapper struct still works.
    assert_eq!(field::<Root<Vec<i32>>>("<f><f>1</f><f>2</f></f>").unwrap().f, [1, 2]);
}

#[test]
fn single_item_list_is_not_unwrapped() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Tree {
        f: Vec<Self>,
    }
    fn round_trips<T: Serialize + DeserializeOwned + PartialEq + Debug + Sync>(item: T) {
        let root = Root { f: vec![item] };
        let body = Xml::new().encode(&root).now_or_never().unwrap().unwrap();
        assert_eq!(from_slice::<Root<Vec<T>>>(&body, None).unwrap().f, root.f);
    }
    round_trips(String::new());
    round_trips(None::<String>);
    round_trips(line("a"));
    round_trips(Some(Line { sku: None }));
    round_trips(Status::Paid(1));
    round_trips(BTreeMap::from([("f".to_owned(), line("a"))]));
    round_trips(Tree { f: vec![Tree { f: vec![] }, Tree { f: vec![] }] });
    reads("<f><unknown>1</unknown><unknown>2</unknown></f>", vec![Line { sku: None }]);
}

#[test]
fn enum_elements_may_have_attributes() {
    reads("<f code='1'>New</f>", Status::New);
    reads("<f code='1'><Paid>2</Paid></f>", Status::Paid(2));
    reads("<f Paid='2'/>", Status::Paid(2));
}

#[test]
fn utf16_and_latin1_are_decoded() {
    let document =
        |name, text| format!("<?xml version='1.0' encoding='{name}'?><r><f>{text}</f></r>");
    let text = |body: &[u8]| from_slice::<Root<String>>(body, None).map(|root| root.f);
    let utf16 = document("utf-16", "ö🦀");
    assert_eq!(text(utf16.as_bytes()).unwrap(), "ö🦀");
    for order in [u16::to_le_bytes, u16::to_be_bytes] {
        let body: Vec<_> = format!("\u{feff}{utf16}").encode_utf16().flat_map(order).collect();
        assert_eq!(text(&body).unwrap(), "ö🦀");
        assert_eq!(text(&body[2..]).unwrap(), "ö🦀");
        assert!(text(&[&body[..], &[0]].concat()).is_err());
        assert!(text(&[&body[..], &order(0xd800)].concat()).is_err());
    }
    let latin1: Vec<_> = document("ISO-8859-1", "ö").chars().map(|c| c as u8).collect();
    assert_eq!(text(&latin1).unwrap(), "ö");
    assert_eq!(text(document("windows-1252", "o").as_bytes()).unwrap(), "o");
    let euro: Vec<_> = document("windows-1252", "\u{80}").chars().map(|c| c as u8).collect();
    assert_eq!(text(&euro).unwrap(), "€");
    assert!(text(document("ebcdic", "o").as_bytes()).is_err());
}
