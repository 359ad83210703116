use std::sync::{Arc, Mutex};

use acemq::{
    ErrorKind, Message, Queue,
    codec::{Avro, AvroReader, Decode, Encode as _},
};
use serde::{Deserialize, Serialize};
use testkit::eventually;

use super::database::{self, Database, Schemas};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Order {
    order: String,
    cents: i64,
}

// promise: SR-3
#[database::test]
async fn other_process_decodes_with_registry_only() {
    let database = Database::create().await;
    let registry = database.schemas().await;
    let elsewhere = Schemas::new(database.another_pool().await);
    let mq = acemq::connect(format!("memory://{}", testkit::unique("schemas"))).await.unwrap();
    mq.declare_queue(&Queue::new("orders").dead_letters()).await.unwrap();
    let read = Arc::new(Mutex::new(Vec::new()));
    let handler = {
        let read = Arc::clone(&read);
        move |message: Message<Order>| {
            read.lock().unwrap().push(message.payload().clone());
            std::future::ready(Ok(()))
        }
    };
    let reader = AvroReader::new(elsewhere);
    let consumer = mq.consumer::<Order>("orders").codec(reader).start(handler).await.unwrap();

    let schema = r#"{"type": "record", "name": "shop.Order", "fields": [
        {"name": "order", "type": "string"}, {"name": "cents", "type": "long"}]}"#;
    let avro = Avro::registered(schema, registry.clone()).unwrap();
    let placed = mq.publisher::<Order>("", "orders").codec(avro);
    let orders: Vec<_> = (0..3).map(|n| Order { order: format!("o-{n}"), cents: n }).collect();
    for order in &orders {
        placed.send(order).await.unwrap();
    }
    let soon = std::time::Duration::from_secs(20);
    eventually("all are read", soon, async || read.lock().unwrap().len() == 3).await;
    assert_eq!(*read.lock().unwrap(), orders);
    let rows = "FROM acemq_schema_registry";
    assert_eq!(database.text("subject", rows).await.unwrap(), "shop.Order");
    assert_eq!(database.text("definition", rows).await.unwrap(), schema);
    assert_eq!(database.text("format", rows).await.unwrap(), "avro");
    consumer.close().await.unwrap();
    mq.close().await.unwrap();
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Payment {
    payer: String,
    payee: String,
}

fn payments(fields: [&str; 2], registry: &Schemas) -> Avro {
    let fields = fields.map(|name| serde_json::json!({"name": name, "type": "string"}));
    let schema = serde_json::json!({"type": "record", "name": "Payment", "fields": fields});
    Avro::registered(&schema.to_string(), registry.clone()).unwrap()
}

// promise: SR-5
#[database::test]
async fn schema_of_other_or_restored_registry_is_refused_until_registered() {
    let database = Database::create().await;
    let publishers = database.schemas().await;
    let other = Schemas::new(database.pool.clone()).table("other_schemas").unwrap();
    other.create_table_if_absent().await.unwrap();
    let payment = Payment { payer: "ann".to_owned(), payee: "bob".to_owned() };
    let body = payments(["payer", "payee"], &publishers).encode(&payment).await.unwrap();

    // The publisher's registry is restored from a backup of its empty tables.
    database.execute("DELETE FROM acemq_schema_registry").await;
    database.execute("UPDATE acemq_schema_registry_seq SET last_id = 0").await;
    for registry in [other, publishers] {
        let consumer = payments(["payee", "payer"], &registry);
        consumer.encode(&payment).await.unwrap();
        let read = async || Decode::<Payment>::decode(&consumer, body.clone(), None).await;
        assert_eq!(read().await.unwrap_err().kind(), ErrorKind::Decode);

        payments(["payer", "payee"], &registry).encode(&payment).await.unwrap();
        assert_eq!(read().await.unwrap(), payment);
    }
}
