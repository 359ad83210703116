//! How Rust types are matched to union branches.

use serde::Deserialize;

use super::*;

const NULL: &str = r#""null""#;
const STATUS: &str = r#"{"type": "enum", "name": "Status", "symbols": ["NEW", "PAID"]}"#;

/// A union in which a bare name stands for a record with one `long`.
fn union(branches: &[&str]) -> String {
    let fields = r#"[{"name": "cents", "type": "long"}]"#;
    let branches = branches.iter().map(|&branch| match branch.starts_with(['"', '{']) {
        true => branch.to_owned(),
        false => format!(r#"{{"type": "record", "name": "{branch}", "fields": {fields}}}"#),
    });
    format!("[{}]", branches.collect::<Vec<_>>().join(","))
}

trait Payload: Serialize + DeserializeOwned + PartialEq + fmt::Debug + Send + Sync {}
impl<T: Serialize + DeserializeOwned + PartialEq + fmt::Debug + Send + Sync> Payload for T {}

async fn decodes<T: Payload>(branches: &[&str], value: T, body: &[u8]) {
    let avro = Avro::fixed(&union(branches)).unwrap();
    // The second decode uses the cached matches.
    for _ in 0..2 {
        let decoded: T = avro.decode(body.to_vec().into(), FIXED).await.unwrap();
        assert_eq!(decoded, value, "{branches:?}");
    }
}

async fn round_trips<T: Payload>(branches: &[&str], value: T, body: &[u8]) {
    let encoded = Avro::fixed(&union(branches)).unwrap().encode(&value).await.unwrap();
    assert_eq!(encoded, body, "{value:?} as {branches:?}");
    decodes(branches, value, body).await;
}

async fn encode_fails<T: Payload>(branches: &[&str], value: T) {
    let encoded = Avro::fixed(&union(branches)).unwrap().encode(&value).await;
    assert_eq!(encoded.unwrap_err().kind(), ErrorKind::Encode, "{value:?}");
}

async fn decode_fails<T: Payload>(branches: &[&str], body: &[u8], cause: &str) {
    let error = read::<T>(&union(branches), body.to_vec()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Decode);
    assert!(error.to_string().contains(cause), "{error}");
}

macro_rules! types {
    ($($item:item)*) => {$(#[derive(Debug, PartialEq, Serialize, Deserialize)] $item)*};
}

types! {
    #[serde(rename_all = "UPPERCASE")]
    enum Status { New, Paid }
    struct Charge { cents: i64 }
    struct Refund { cents: i64 }
    struct Amount { cents: i64 }
    enum Event { Charge(Amount), Refund { cents: i64 } }
}

const ONE: Amount = Amount { cents: 1 };

#[tokio::test]
async fn enum_branch_matches_by_symbol() {
    types! {
        #[serde(rename_all = "UPPERCASE")]
        enum State { Paid, New }
        enum WrongCase { New, Paid }
        #[serde(rename = "Status", rename_all = "UPPERCASE")]
        enum Newer { Draft, New, Paid }
    }
    let nullable = &[NULL, STATUS];
    round_trips(nullable, Status::New, &[2, 0]).await;
    round_trips(nullable, Status::Paid, &[2, 2]).await;
    round_trips(nullable, State::Paid, &[2, 2]).await;
    round_trips(nullable, Some(State::New), &[2, 0]).await;
    round_trips(&[STATUS, NULL], Status::Paid, &[0, 2]).await;
    decode_fails::<Status>(nullable, &[0], "`Option`").await;
    decode_fails::<Newer>(nullable, &[0], "`Option`").await;
    decode_fails::<WrongCase>(nullable, &[0], "`Option`").await;
    decode_fails::<WrongCase>(nullable, &[2, 0], "unknown variant").await;
    encode_fails(nullable, WrongCase::New).await;
    encode_fails(nullable, Newer::Draft).await;
}

#[tokio::test]
async fn record_branch_matches_by_name() {
    types! { struct Wrapped(Event); }
    round_trips(&["Refund", "Charge"], Event::Charge(ONE), &[2, 2]).await;
    round_trips(&["a.refund", "a.charge"], Event::Refund { cents: 1 }, &[0, 2]).await;
    let nullable = &[NULL, "Charge", "Refund"];
    round_trips(nullable, Event::Charge(ONE), &[2, 2]).await;
    round_trips(nullable, Some(Event::Refund { cents: 1 }), &[4, 2]).await;
    round_trips(nullable, None::<Event>, &[0]).await;
    round_trips(nullable, Wrapped(Event::Charge(ONE)), &[2, 2]).await;
    round_trips(nullable, Some(Wrapped(Event::Charge(ONE))), &[2, 2]).await;
    round_trips(nullable, Some(Refund { cents: 1 }), &[4, 2]).await;
    decode_fails::<Event>(nullable, &[0], "`Option`").await;
    decode_fails::<Option<Charge>>(nullable, &[4, 2], "union branch Refund").await;
    decode_fails::<Event>(&["Charge", "Dispute", "Refund"], &[2, 2], "branch Dispute").await;
}

#[tokio::test]
async fn payload_type_overrides_position() {
    types! {
        enum Money { In(Charge), Out(Refund) }
        enum Number { Real(f64), Whole(i64) }
    }
    round_trips(&["Charge", "Refund"], Money::In(Charge { cents: 1 }), &[0, 2]).await;
    decodes(&["Refund", "Charge"], Money::Out(Refund { cents: 1 }), &[0, 2]).await;
    encode_fails(&["Refund", "Charge"], Money::Out(Refund { cents: 1 })).await;
    decodes(&[r#""long""#, r#""double""#], Number::Whole(1), &[0, 2]).await;
}

#[tokio::test]
async fn position_applies_when_names_differ() {
    types! {
        enum Money { In(Amount), Out(Amount) }
        enum Mixed { Nothing, #[serde(alias = "Bill")] Charge(Amount), Out(Amount) }
        enum Known { Missing, Is(Status) }
        enum Versions { V1(Charge), V2(Charge) }
        enum Reference { Charge(String), Inline(Charge) }
        enum Width { Small(i32), Large(i32) }
    }
    let nullable = &[NULL, "Charge", "Refund"];
    round_trips(&["Charge", "Refund"], Money::Out(ONE), &[2, 2]).await;
    round_trips(nullable, Some(Money::In(ONE)), &[2, 2]).await;
    decodes(nullable, Money::In(ONE), &[2, 2]).await;
    round_trips(nullable, Mixed::Nothing, &[0]).await;
    round_trips(nullable, Mixed::Out(ONE), &[4, 2]).await;
    round_trips(&[NULL, STATUS], Known::Missing, &[0]).await;
    round_trips(&[NULL, STATUS], Known::Is(Status::New), &[2, 0]).await;
    round_trips(&["v1.Charge", "v2.Charge"], Versions::V2(Charge { cents: 1 }), &[2, 2]).await;
    let reference = &[r#""string""#, "Charge"];
    round_trips(reference, Reference::Charge(String::new()), &[0, 0]).await;
    round_trips(reference, Reference::Inline(Charge { cents: 1 }), &[2, 2]).await;
    round_trips(&[r#""int""#, r#""long""#], Width::Large(1), &[2, 2]).await;
}

#[tokio::test]
async fn only_a_catch_all_variant_discards_a_value() {
    types! {
        enum Bare { Charge, Second }
        enum Open { Charge(Amount), #[serde(other)] Unknown }
    }
    let branches = &["Charge", "Refund", "Dispute"];
    decode_fails::<Bare>(branches, &[0, 2], "branch Charge").await;
    decode_fails::<Bare>(branches, &[2, 2], "branch Refund").await;
    encode_fails(&[NULL, "Charge"], Bare::Charge).await;
    decodes(branches, Open::Unknown, &[2, 2]).await;
    decodes(branches, Open::Unknown, &[4, 2]).await;
    decodes(&["Refund", "Charge"], Open::Unknown, &[0, 2]).await;
}

#[tokio::test]
async fn bytes_and_fixed_attributes_select_the_branch() {
    types! {
        struct Variable(#[serde(with = "apache_avro::serde::bytes")] Vec<u8>);
        struct Exact(#[serde(with = "apache_avro::serde::fixed")] [u8; 1]);
    }
    let bytes = r#""bytes""#;
    let fixed = r#"{"type": "fixed", "name": "F", "size": 1}"#;
    round_trips(&[fixed, bytes], Variable(vec![7]), &[2, 2, 7]).await;
    round_trips(&[bytes, fixed], Exact([7]), &[2, 7]).await;
}

#[tokio::test]
async fn uuid_uses_the_form_of_its_branch() {
    let id = uuid::Uuid::from_u128(7);
    let text = [&[2, 72], id.to_string().as_bytes()].concat();
    let string = r#"{"type": "string", "logicalType": "uuid"}"#;
    round_trips(&[NULL, string], id, &text).await;
    round_trips(&[NULL, r#""string""#], Some(id), &text).await;
    let fixed = r#"{"type": "fixed", "name": "Id", "size": 16, "logicalType": "uuid"}"#;
    round_trips(&[NULL, fixed], Some(id), &[&[2], &id.as_bytes()[..]].concat()).await;
}

#[tokio::test]
async fn derived_enums_are_encoded_as_apache_avro_does() {
    async fn check<T: Payload + apache_avro::AvroSchemaComponent>(values: Vec<T>) {
        let schema = serde_json::to_string(&Vec::<T>::get_schema()).unwrap();
        let body = write(&schema, &values).await;
        assert_eq!(read::<Vec<T>>(&schema, body).await.unwrap(), values);
    }
    types! {
        #[derive(AvroSchema)]
        #[avro(repr = "union_of_records")]
        enum Records { A, B(i64), C(Option<i64>), D(i32, bool), E { f: u64 } }
        #[derive(AvroSchema)]
        #[avro(repr = "bare_union")]
        enum Bare { A, B(i64), C(u64), D(i32, bool), E { f: u64 } }
        #[derive(AvroSchema)]
        #[avro(repr = "record_tag_content")]
        #[serde(tag = "tag", content = "content")]
        enum Adjacent { A, B(i64), E { f: String } }
    }
    check(vec![
        Records::A,
        Records::B(1),
        Records::C(None),
        Records::D(1, true),
        Records::E { f: 1 },
    ])
    .await;
    check(vec![Bare::A, Bare::B(1), Bare::C(2), Bare::D(1, true), Bare::E { f: 1 }]).await;
    check(vec![Adjacent::A, Adjacent::B(1), Adjacent::E { f: "f".to_owned() }]).await;
}
