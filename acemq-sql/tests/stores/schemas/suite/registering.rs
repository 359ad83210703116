use acemq::{
    ErrorKind,
    schema::{RegisteredSchema, SchemaFormat, SchemaRegistry},
};

use super::{
    AVRO, avro,
    database::{self, Database, Schemas},
    id_of, known, versions,
};

// promise: SR-1
#[database::test]
async fn schema_ids_come_from_definition_and_survive_restart() {
    let database = Database::create().await;
    let registry = database.schemas().await;
    assert_eq!(avro(&registry, "abc", "abc").await.unwrap(), 1_855_849_903);
    let [string, long, int, spaced, bytes] =
        ["\"string\"", "\"long\"", "\"int\"", "\"string\" ", "\"bytes\""].map(id_of);
    assert_eq!(avro(&registry, "shop.Order", "\"string\"").await.unwrap(), string);
    assert_eq!(avro(&registry, "shop.Order", "\"long\"").await.unwrap(), long);
    assert_eq!(avro(&registry, "shop.Refund", "\"int\"").await.unwrap(), int);
    assert_eq!(avro(&registry, "shop.Order", "\"string\"").await.unwrap(), string);
    // The exact definition determines the id, regardless of the subject.
    assert_eq!(avro(&registry, "shop.Refund", "\"string\"").await.unwrap(), string);
    assert_eq!(avro(&registry, "shop.Order", "\"string\" ").await.unwrap(), spaced);

    database.pool.close().await;
    let after = Schemas::new(database.another_pool().await);
    after.create_table_if_absent().await.unwrap();
    assert_eq!(avro(&after, "shop.Order", "\"long\"").await.unwrap(), long);
    assert_eq!(avro(&after, "shop.Order", "\"bytes\"").await.unwrap(), bytes);
    let order = known(&after, long).await.unwrap();
    assert_eq!((order.subject.as_str(), order.definition.as_str()), ("shop.Order", "\"long\""));
    assert_eq!((order.format, order.version), (AVRO, 2));
    assert_eq!(known(&after, 1).await, None);
    assert_eq!(known(&after, u32::MAX).await, None);

    let orders = [(string, 1), (long, 2), (spaced, 3), (bytes, 4)];
    assert_eq!(versions(&after, "shop.Order").await, orders);
    assert_eq!(versions(&after, "shop.Refund").await, [(int, 1)]);
    assert_eq!(versions(&after, "nothing").await, []);
    assert_eq!(after.latest("shop.Order").await.unwrap().unwrap().id.get(), bytes);
    assert_eq!(after.latest("nothing").await.unwrap(), None);
}

/// SQLite registers several of them in one tick of its clock.
#[database::test]
async fn versions_in_quick_succession_keep_their_order() {
    let database = Database::create().await;
    let registry = database.schemas().await;
    let mut expected = Vec::new();
    for version in 1..=30 {
        expected.push((avro(&registry, "s", &format!("d{version}")).await.unwrap(), version));
    }
    assert_eq!(versions(&registry, "s").await, expected);
    let all = registry.all().await.unwrap();
    assert_eq!(Vec::from_iter(all.iter().map(|it| (it.id.get(), it.version))), expected);
}

#[database::test]
async fn version_after_clock_stepped_back_is_latest() {
    let database = Database::create().await;
    let registry = database.schemas().await;
    let first = avro(&registry, "s", "abc").await.unwrap();
    database
        .execute("UPDATE acemq_schema_registry SET registered_at = '2100-01-01 00:00:00'")
        .await;
    let second = avro(&registry, "s", "1").await.unwrap();
    assert_eq!(versions(&registry, "s").await, [(first, 1), (second, 2)]);
}

#[database::test]
async fn definition_with_id_of_another_is_refused() {
    let database = Database::create().await;
    let registry = database.schemas().await;
    // Their fingerprints start with the same 30 bits.
    let id = avro(&registry, "a", "schema 6455").await.unwrap();
    let error = avro(&registry, "b", "schema 39165").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Config);
    let text = error.to_string();
    assert!(text.contains(&id.to_string()) && text.contains("add a space"), "{text}");
    assert_eq!(known(&registry, id).await.unwrap().definition, "schema 6455");
    assert_ne!(avro(&registry, "b", "schema 39165 ").await.unwrap(), id);
}

// promise: SR-2
#[database::test(flavor = "multi_thread", worker_threads = 4)]
async fn concurrent_registration_yields_one_id_per_schema() {
    let database = Database::create().await;
    let registry = database.schemas().await;
    let other = Schemas::new(database.another_pool().await);
    let mut replicas = tokio::task::JoinSet::new();
    for replica in 0..8_u32 {
        let registry = if replica % 2 == 0 { registry.clone() } else { other.clone() };
        replicas.spawn(async move {
            let mut ids = Vec::new();
            for n in 0..20 {
                // Half of the replicas register in reverse order.
                let n = if replica < 4 { n } else { 19 - n };
                ids.push((n, avro(&registry, "s", &format!("schema {n}")).await.unwrap()));
            }
            ids.sort_unstable();
            ids
        });
    }
    let all = replicas.join_all().await;
    assert!(all.iter().all(|ids| ids == &all[0]), "{all:?}");
    let mut ids: Vec<_> = all[0].iter().map(|(_, id)| *id).collect();
    let (mut ranked, numbers): (Vec<_>, Vec<_>) =
        versions(&registry, "s").await.into_iter().unzip();
    ids.sort_unstable();
    ranked.sort_unstable();
    assert_eq!((ranked, numbers), (ids, (1..=20).collect()), "no gaps and no doubles");
    assert_eq!(database.count("acemq_schema_registry").await, 20);
}

#[database::test]
async fn subjects_are_case_accent_and_space_sensitive() {
    let database = Database::create().await;
    let registry = database.schemas().await;
    let subjects = ["A1", "a1", "A1 ", "Á1", "A\u{301}1", "Ａ１"];
    for subject in subjects {
        avro(&registry, subject, subject).await.unwrap();
    }
    for subject in subjects {
        let id = id_of(subject);
        assert_eq!(versions(&registry, subject).await, [(id, 1)], "{subject}");
        assert_eq!(known(&registry, id).await.unwrap().version, 1, "{subject}");
    }
}

#[database::test]
async fn definition_round_trips_byte_for_byte() {
    let database = Database::create().await;
    let registry = database.schemas().await;
    let long = "x".repeat(100_000);
    for text in ["it's", "\\", "$1 ? :name %s", "a\r\nb\t ", "\u{1F4E6} посылка", &long] {
        let format = SchemaFormat::Other("text".to_owned());
        let id = registry.register("any text", &format, text).await.unwrap();
        let schema = registry.by_id(id).await.unwrap().unwrap();
        assert_eq!((schema.definition.as_str(), schema.format), (text, format));
        let rows = format!("FROM acemq_schema_registry WHERE id = {id}");
        let fingerprint = database.text("fingerprint", &rows).await.unwrap();
        assert_eq!(fingerprint, RegisteredSchema::fingerprint(text));
    }
    assert!(registry.versions("any\0text").await.unwrap().is_empty());
}

#[database::test]
async fn same_definition_in_other_format_is_rejected() {
    let database = Database::create().await;
    let registry = database.schemas().await;
    let id = avro(&registry, "a", "{}").await.unwrap();
    let error = registry.register("a", &SchemaFormat::JsonSchema, "{}").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Config);
    let text = error.to_string();
    assert!(
        text.contains("as json-schema") && text.contains(&format!("as avro, with id {id}")),
        "{text}"
    );
}

#[database::test]
async fn invalid_schema_is_rejected_without_row() {
    let database = Database::create().await;
    let registry = database.schemas().await;
    for (subject, definition, kind) in [
        ("", "d", ErrorKind::Config),
        ("s", "", ErrorKind::Config),
        (&*"s".repeat(256), "d", ErrorKind::TooLarge),
        ("s", "\0", ErrorKind::Encode),
    ] {
        assert_eq!(avro(&registry, subject, definition).await.unwrap_err().kind(), kind);
    }
    avro(&registry, &"ü".repeat(255), "d").await.unwrap();
    assert_eq!(database.count("acemq_schema_registry").await, 1);
}
