//! Avro dead letters in `acemq dlq show` and the console.

use std::io::Write as _;

use acemq::schema::{SchemaFormat, SchemaRegistry as _};
use acemq_sql::SqlSchemaRegistry;
use flate2::{Compression, write::GzEncoder};
use serde_json::json;
use sqlx::SqlitePool;

use super::{
    running::Console,
    scene::{Letter, Scene, letter},
};
use crate::{
    database::Database,
    support::{Run as _, acemq},
};

const SCHEMA: &str = r#"{"type": "record", "name": "shop.Order", "fields": [
    {"name": "order", "type": "long"}, {"name": "note", "type": ["null", "string"]},
    {"name": "rate", "type": "float"}, {"name": "seal", "type": "bytes"},
    {"name": "items", "type": {"type": "array", "items": "int"}}]}"#;
/// The id of [`SCHEMA`], and the values of [`DECODED`].
const BODY: &[u8] = b"\0\x48\x16\xc1\x07\xce\x49\x02\x06<b>\xcd\xcc\xcc\x3d\x02\xff\x04\x02\x04\0";
const DECODED: &str =
    r#"{"order":4711,"note":"<b>","rate":0.1,"seal":{"$bytes":"/w=="},"items":[1,2]}"#;

fn avro(number: u64, body: &[u8]) -> Letter {
    (letter(number).0.with_content_type("application/vnd.acemq.avro".into()), body.to_vec())
}

async fn registry(table: &str, schema: &str) -> Database {
    let database = Database::sqlite();
    let pool = SqlitePool::connect(&format!("{}?mode=rwc", database.url)).await.expect("a pool");
    let registry = SqlSchemaRegistry::new(pool.clone()).table(table).expect("a name");
    registry.create_table_if_absent().await.expect("the table");
    registry.register("shop.Order", &SchemaFormat::Avro, schema).await.expect("an id");
    pool.close().await;
    database
}

/// `o-1` is plain, `o-2` is compressed, and `o-3` is valid UTF-8 with an unknown schema.
async fn scene(name: &str) -> Scene {
    let (scene, mut zipped) = (Scene::new(name).await, GzEncoder::new(vec![], Compression::fast()));
    zipped.write_all(BODY).expect("written");
    let zipped = zipped.finish().expect("compressed");
    scene.fail([avro(1, BODY), avro(2, &zipped), avro(3, b"\0\0\0\0\x09\x02")]).await;
    scene
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn dlq_show_avro_is_json_with_the_registry_and_explained_without() {
    let scene = scene("avro").await;
    let database = registry("schemas", SCHEMA).await;
    let show = |arguments: &[&str]| {
        let mut command = acemq(["dlq", "show", &scene.queue, "--no-management"]);
        command.args(arguments).env("ACEMQ_URL", &scene.url).ended().done()
    };
    let given = ["--database", &database.url, "--registry-table", "schemas"];
    for id in ["o-1", "o-2"] {
        let shown = show(&[&given[..], &[id]].concat());
        assert!(shown.text().contains(DECODED), "{shown:?}");
    }
    let object = show(&[&given[..], &["--json"]].concat()).objects().remove(0);
    assert!(object["decoded"]["items"] == json!([1, 2]) && object["body_base64"].is_string());
    for (arguments, why) in [
        (&[][..], "no database was given"),
        (&given[..2], "no registry has schema 1209450759"),
        (&[&given[..], &["o-3"]].concat(), "no registry has schema 9"),
        (&["--database", "sqlite:/nonexistent/shop.db"], "open the database"),
    ] {
        let shown = show(arguments);
        let dump = if arguments.contains(&"o-3") { "00 00 00 00" } else { "00 48 16 c1" };
        assert!(shown.stderr.contains(why) && shown.text().contains(dump), "{shown:?}");
    }
    scene.close().await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn trace_searches_avro_with_the_registry() {
    let scene = scene("traced").await;
    let database = registry("acemq_schema_registry", SCHEMA).await;
    let mut command = acemq(["trace", "order\":4711", "--queue", &scene.queue, "--no-management"]);
    let text =
        command.args(["--database", &database.url]).env("ACEMQ_URL", &scene.url).ended().text();
    assert!(text.contains(r#"matches body: {"order":4711"#), "{text}");
    assert_eq!(text.matches("acemq dlq replay").count(), 2, "{text}");
    assert!(text.contains("cannot search the body of 1 message"), "{text}");
    scene.close().await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn console_avro_is_shown_and_searched_but_not_edited() {
    let scene = scene("avro").await;
    let database = registry("acemq_schema_registry", SCHEMA).await;
    let console = scene.console(&["--database", &database.url]).await;
    let found = console.get("/search?search=order%22:4711").await;
    assert_eq!(found.body.matches("<mark>order&quot;:4711</mark>").count(), 2, "{}", found.body);
    assert!(found.body.contains("search the body of 1 message"), "{}", found.body);
    let page = console.get(&found.attributes("href", "position=1")[0]).await.body;
    assert!(page.contains("&quot;note&quot;: &quot;&lt;b&gt;") && !page.contains("Edit"), "{page}");
    let unknown = console.get(&scene.page).await.attributes("href", "position=3").remove(0);
    console.until(&unknown, "no registry has schema 9").await;
    drop(console);

    let console = Console::start(&mut scene.command(&[])).await;
    console.until("/search?search=4711", "search the body of 3 messages").await;
    drop(console);
    scene.close().await;
}
