//! Renamed fields in structs whose field names serde does not list.

use std::collections::BTreeMap;

use super::*;

#[derive(Debug, PartialEq, Deserialize)]
struct Flat<T> {
    #[serde(flatten)]
    inner: T,
}

#[derive(Debug, PartialEq, Deserialize)]
#[serde(tag = "kind")]
enum Tagged<T> {
    Sale(T),
}

#[derive(Debug, PartialEq, Deserialize)]
#[serde(untagged)]
enum Untagged<T> {
    Known(T),
    Other(Json),
}

impl Received {
    /// Requires the plain struct's result from each way to hide its names.
    async fn is_when_hidden<T>(&self, expected: impl Fn() -> T)
    where
        T: DeserializeOwned + Send + Debug + PartialEq,
    {
        self.is(expected()).await;
        self.is(Flat { inner: expected() }).await;
        self.is(Flat { inner: Some(expected()) }).await;
        self.is(Tagged::Sale(expected())).await;
        self.is(Untagged::Known(expected())).await;
    }
}

fn kind() -> Json {
    field("kind", "string")
}

fn old() -> Json {
    order(&[kind(), optional("coupon"), optional("note")])
}

fn new() -> Json {
    order(&[kind(), renamed(optional("voucher"), "coupon")])
}

#[tokio::test]
async fn either_name_gets_the_value() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct Required {
        coupon: String,
    }
    for (name, writer, own) in
        [("coupon", old(), new()), ("voucher", new(), old()), ("voucher", new(), new())]
    {
        let received = send(json!({"kind": "Sale", name: "MAY"}), &writer, &own).await;
        received.is_when_hidden(|| Coupon { coupon: may() }).await;
        received.is_when_hidden(|| Voucher { voucher: may() }).await;
        received.is_when_hidden(|| Required { coupon: "MAY".to_owned() }).await;
    }
}

#[tokio::test]
async fn type_with_both_names_gets_the_value_once() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct OneField {
        #[serde(alias = "voucher")]
        coupon: Option<String>,
    }
    #[derive(Debug, PartialEq, Deserialize)]
    struct TwoFields {
        coupon: Option<String>,
        voucher: Option<String>,
    }
    let received = send(json!({"kind": "Sale", "coupon": "MAY"}), &old(), &new()).await;
    received.is_when_hidden(|| OneField { coupon: may() }).await;
    received.is_when_hidden(|| TwoFields { coupon: None, voucher: may() }).await;
    received.is(json!({"kind": "Sale", "voucher": "MAY", "note": null})).await;
}

#[tokio::test]
async fn several_aliases_apply_beside_a_flattened_map() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct Order {
        id: i64,
        #[serde(flatten)]
        coupon: Coupon,
        #[serde(flatten)]
        rest: BTreeMap<String, String>,
    }
    let writer = order(&[optional("coupon"), id(), kind()]);
    let own = order(&[
        renamed(optional("voucher"), "coupon"),
        renamed(field("number", "long"), "id"),
        renamed(field("category", "string"), "kind"),
    ]);
    let received = send(json!({"coupon": "MAY", "id": 1, "kind": "Sale"}), &writer, &own).await;
    let rest = BTreeMap::from([("category".to_owned(), "Sale".to_owned())]);
    received.is(Order { id: 1, coupon: Coupon { coupon: may() }, rest }).await;
}

#[tokio::test]
async fn alias_gets_the_schemas_default() {
    let voucher = with(field("voucher", ["string", "null"]), "default", "MAY");
    let own = order(&[kind(), renamed(voucher, "coupon")]);
    let received = send(json!({"kind": "Sale"}), &order(&[kind()]), &own).await;
    received.is_when_hidden(|| Coupon { coupon: may() }).await;
    received.is_when_hidden(|| Voucher { voucher: may() }).await;
}

#[tokio::test]
async fn alias_of_another_rust_type_is_refused() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct Numbered {
        coupon: Option<i64>,
    }
    let received = send(json!({"kind": "Sale", "coupon": "MAY"}), &old(), &new()).await;
    received.is_refused::<Flat<Numbered>>("expected i64").await;
}

#[tokio::test]
async fn map_that_refuses_the_alias_gets_the_schemas_name() {
    #[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
    #[serde(rename_all = "lowercase")]
    enum Column {
        Kind,
        Voucher,
    }
    let received = send(json!({"kind": "Sale", "voucher": "MAY"}), &new(), &new()).await;
    let row = [(Column::Kind, json!("Sale")), (Column::Voucher, json!("MAY"))];
    received.is(Flat { inner: BTreeMap::from(row) }).await;
}

#[tokio::test]
async fn renamed_field_of_recursive_record_is_read_at_each_level() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Order {
        previous: Option<Box<Self>>,
    }
    let previous = |name| field(name, ["null", "Order"]);
    let writer = order(&[previous("previous")]);
    let own = order(&[renamed(previous("parent"), "previous")]);
    let sent = (0..30).fold(Order { previous: None }, |it, _| Order { previous: Some(it.into()) });
    send(&sent, &writer, &own).await.is(Flat { inner: sent }).await;
}

#[derive(Debug, PartialEq, Deserialize)]
struct Aliased {
    #[serde(alias = "coupon")]
    voucher: Option<String>,
}

#[tokio::test]
async fn serde_alias_gets_the_value_instead_of_the_default() {
    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(untagged)]
    enum Only {
        Known(Aliased),
    }
    #[derive(Debug, PartialEq, Deserialize)]
    struct Twice {
        #[serde(alias = "coupon")]
        voucher: Option<String>,
        #[serde(alias = "note")]
        remark: Option<String>,
    }
    let own = order(&[kind(), optional("voucher"), optional("remark")]);
    let received = send(json!({"kind": "Sale", "coupon": "MAY", "note": "n"}), &old(), &own).await;
    received.is_when_hidden(|| Aliased { voucher: may() }).await;
    received.is(Only::Known(Aliased { voucher: may() })).await;
    received.is_when_hidden(|| Twice { voucher: may(), remark: Some("n".to_owned()) }).await;
}

#[tokio::test]
async fn default_stays_if_the_variant_with_the_alias_does_not_fit_anyway() {
    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(untagged)]
    enum Sale<T> {
        Taxed {
            #[serde(alias = "coupon")]
            voucher: String,
            tax: i64,
        },
        Plain {
            voucher: T,
        },
    }
    let own = order(&[kind(), with(field("voucher", "string"), "default", "NONE")]);
    let received = send(json!({"kind": "Sale", "coupon": "MAY"}), &old(), &own).await;
    let none = || "NONE".to_owned();
    received.is(Sale::Plain { voucher: none() }).await;
    received.is(Sale::Plain { voucher: Some(none()) }).await;
    received.is(Untagged::Known(Sale::Plain { voucher: none() })).await;
}
