use crate::{database::Database, support::Run as _};

const FIRST: &str = "{\"type\": \"record\", \"name\": \"shop.Order\", \"fields\": []}\r\n";
const SECOND: &str = r#"{"type": "record", "name": "shop.Order", "fields": [{"name": "id", "type": "string"}]}
"#;

#[tokio::test]
#[ignore = "needs PostgreSQL, MariaDB and MySQL"]
async fn schemas_register_once_and_show_exact_bytes() {
    let folder = tempfile::tempdir().unwrap();
    let folder = format!("{}/", folder.path().display());
    let files = [
        ("shop.Order", "first.avsc", FIRST),
        ("bank.Refund", "refund.proto", "message Refund {}"),
        ("shop.Order", "order.avsc", SECOND),
        ("shop.Order", "order.avsc", SECOND),
        ("shop.Other", "order.avsc", SECOND),
        ("shop.Order", "broken.avsc", "{"),
        ("shop.Order", "order.json", "{}"),
    ];
    let register = files.map(|(subject, file, text)| {
        std::fs::write(format!("{folder}{file}"), text).unwrap();
        format!("schemas register {subject} {folder}{file}")
    });
    let mut lines = Vec::from_iter(register.iter().map(String::as_str));
    lines.extend([
        "schemas list",
        "schemas list bank.Refund --json",
        "schemas show shop.Order --quiet",
        "schemas show 9",
    ]);
    for database in Database::all().await {
        database.migrate("schemas").await;
        insta::assert_snapshot!("registry", database.transcript(&lines).replace(&folder, ""));
        let first = database.json("schemas list shop.Order").remove(0)["id"].take();
        assert_eq!(database.command(&format!("schemas show {first}")).ended().done().text(), FIRST);
        let mut piped = database.command("schemas register cart - --format json-schema");
        assert_eq!(piped.fed("{").code, Some(2));
        piped.fed("{}").done();
        assert_eq!(database.json("schemas show cart")[0]["definition"], "{}");
    }
}
