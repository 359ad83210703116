//! Changes that must give the value that was sent, or an error.

use acemq::{
    codec::AvroReader,
    schema::{SchemaFormat, SchemaRegistry as _},
};

use super::*;

#[tokio::test]
async fn changed_time_unit_is_refused() {
    let writer = order(&[field("at", time("micros"))]);
    for own in [time("millis"), json!(["null", time("millis")]), json!([time("millis"), "double"])]
    {
        let own = order(&[field("at", own)]);
        let mut received = send(json!({"at": 5000}), &writer, &own).await;
        received.is_refused::<Json>("field at: ").await;
        received.codec = received.codec.reader(&own.to_string()).unwrap();
        received.is_refused::<Json>("field at: ").await;
    }
}

#[tokio::test]
async fn changed_scale_is_refused_also_for_dynamic_values() {
    let schema = |scale| order(&[field("price", decimal(9, scale))]);
    let received = send(Price { price: vec![42] }, &schema(3), &schema(2)).await;
    received.is_refused::<Price>("field price: ").await;
    let error = received.values().await.unwrap_err();
    assert!(error.to_string().contains("field price: "), "{error}");
}

#[tokio::test]
async fn renamed_field_beside_removed_one_is_read_in_both_directions() {
    let old = order(&[optional("coupon"), optional("note")]);
    let new = order(&[renamed(optional("voucher"), "coupon")]);
    send(json!({"coupon": "MAY"}), &old, &new).await.is(Voucher { voucher: may() }).await;
    send(json!({"voucher": "MAY"}), &new, &old).await.is(Coupon { coupon: may() }).await;
}

#[tokio::test]
async fn writers_alias_applies_beside_symbol_that_needs_its_default() {
    #[derive(Serialize)]
    enum NewState {
        Held,
    }
    #[derive(Serialize)]
    struct New {
        voucher: Option<String>,
        state: NewState,
    }
    #[derive(Debug, PartialEq, Deserialize)]
    enum State {
        Other,
    }
    #[derive(Debug, PartialEq, Deserialize)]
    struct Old {
        coupon: Option<String>,
        state: State,
    }
    let state = |symbols: &[&str]| {
        field("state", json!({"type": "enum", "name": "S", "symbols": symbols, "default": "Other"}))
    };
    let old = order(&[optional("coupon"), state(&["Other"])]);
    let new = order(&[renamed(optional("voucher"), "coupon"), state(&["Other", "Held"])]);
    let received = send(New { voucher: may(), state: NewState::Held }, &new, &old).await;
    received.is(Old { coupon: may(), state: State::Other }).await;
}

#[tokio::test]
async fn added_field_beside_removed_one_gets_its_default() {
    let new = order(&[with(field("coupon", ["string", "null"]), "default", "MAY")]);
    send(json!({"id": 1}), &order(&[id()]), &new).await.is(Coupon { coupon: may() }).await;
}

#[tokio::test]
async fn field_beside_successor_that_aliases_it_is_refused_at_start() {
    let both = order(&[optional("coupon"), renamed(optional("voucher"), "coupon")]);
    let nested = record("Cart", &[field("order", both.clone())]);
    let plain = order(&[optional("coupon")]).to_string();
    for schema in [both.to_string(), nested.to_string()] {
        let registry = MemorySchemaRegistry::new;
        for error in [
            AvroReader::new(registry()).reader(&schema).unwrap_err(),
            Avro::registered(&schema, registry()).unwrap_err(),
            Avro::registered(&plain, registry()).unwrap().reader(&schema).unwrap_err(),
            Avro::fixed(&plain).unwrap().reader(&schema).unwrap_err(),
        ] {
            assert_eq!(error.kind(), ErrorKind::Config);
            let text = error.to_string();
            let parts = ["Order", "`voucher`", "`coupon`", "remove the alias"];
            assert!(parts.iter().all(|part| text.contains(part)), "{text}");
        }
    }
    let new = order(&[optional("coupon"), optional("voucher")]);
    let received = send(json!({"coupon": "MAY"}), &order(&[optional("coupon")]), &new).await;
    received.is(json!({"coupon": "MAY", "voucher": null})).await;
}

#[tokio::test]
async fn writers_field_beside_successor_that_aliases_it_is_read() {
    let both = order(&[optional("coupon"), renamed(optional("voucher"), "coupon")]).to_string();
    let sent = json!({"coupon": "MAY", "voucher": "JUNE"});
    let registry = MemorySchemaRegistry::new();
    let id = registry.register("Order", &SchemaFormat::Avro, &both).await.unwrap();
    let datum = Avro::fixed(&both).unwrap().encode(&sent).await.unwrap();
    let body = bytes::Bytes::from([&[0], &id.get().to_be_bytes()[..], &datum].concat());
    for own in [
        order(&[optional("coupon")]),
        order(&[optional("voucher"), optional("coupon")]),
        order(&[renamed(optional("voucher"), "coupon")]),
    ] {
        let codec = Avro::registered(&own.to_string(), registry.clone()).unwrap();
        Received { body: body.clone(), codec }.is(sent.clone()).await;
    }
}

#[tokio::test]
async fn type_that_has_only_alias_of_field_gets_its_value() {
    let own = order(&[renamed(optional("voucher"), "coupon")]);
    for (writer, name) in [
        (order(&[optional("coupon"), optional("note")]), "coupon"),
        (order(&[optional("coupon")]), "coupon"),
        (order(&[optional("voucher"), optional("note")]), "voucher"),
        (own.clone(), "voucher"),
    ] {
        send(json!({name: "MAY"}), &writer, &own).await.is(Coupon { coupon: may() }).await;
    }
}

#[tokio::test]
async fn unknown_union_branch_is_never_read_as_another() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct Payment {
        id: i64,
    }
    #[derive(Debug, PartialEq, Deserialize)]
    enum Known {
        Paid(Payment),
        Refunded(Payment),
    }
    let (writer, charged) =
        (steps(&["Paid", "Charged"]), Stepped { step: Step::Charged { id: 1 } });
    for own in [steps(&["Paid", "Refunded"]), steps(&["Paid"])] {
        let received = send(&charged, &writer, &own).await;
        received.is_refused::<Stepped<Known>>("Charged").await;
        received.is_refused::<Stepped<Payment>>("Charged").await;
        let paid = send(Stepped { step: Step::Paid { id: 1 } }, &writer, &own).await;
        paid.is(Stepped { step: Known::Paid(Payment { id: 1 }) }).await;
    }
    let replaced = send(&charged, &steps(&["Charged"]), &steps(&["Paid"])).await;
    replaced.is_refused::<Stepped<Known>>("Charged").await;
}

#[tokio::test]
async fn new_null_branch_is_never_read_as_unit_variant() {
    #[derive(Debug, Deserialize)]
    enum Known {
        Paid {},
        Cancelled,
    }
    let writer = order(&[field("step", json!(["null", record("Paid", &[id()])]))]);
    let received = send(Stepped { step: None::<Step> }, &writer, &steps(&["Paid"])).await;
    received.is_refused::<Stepped<Known>>("null").await;
}

#[tokio::test]
async fn tuple_struct_never_gets_another_field_for_missing_one() {
    #[derive(Debug, Deserialize)]
    #[expect(dead_code, reason = "it must not be read")]
    struct Pair(i64, i64);
    let (writer, own) =
        (order(&[id(), field("tax", "long")]), order(&[id(), field("net", "long")]));
    let received = send(json!({"id": 1, "tax": 2}), &writer, &own).await;
    received.is_refused::<Pair>("fields").await;
}

#[tokio::test]
async fn double_beyond_range_of_f32_is_refused() {
    let (writer, own) = (order(&[field("step", "double")]), order(&[field("step", "float")]));
    send(Stepped { step: 1e300 }, &writer, &own).await.is_refused::<Stepped<f32>>("f32").await;
    for step in [0.5, f32::INFINITY] {
        send(Stepped { step: f64::from(step) }, &writer, &own).await.is(Stepped { step }).await;
    }
}
