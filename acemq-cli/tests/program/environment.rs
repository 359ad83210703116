//! The released environment variables that clap does not read. `on_call` covers
//! `ACEMQ_MANAGEMENT_URL`, and `offline` covers `ACEMQ_ENV`.

use std::fs;

use crate::{
    database::Database,
    support::{Run as _, acemq},
    terminal::on_terminal,
};

#[tokio::test]
async fn database_and_config_variables_are_read() {
    let (database, home) = (Database::sqlite(), tempfile::tempdir().unwrap());
    database.with_table().await;
    let home = home.path().display();
    let file = format!("{home}/.config/acemq/config.toml");
    fs::create_dir_all(format!("{home}/.config/acemq")).unwrap();
    fs::write(&file, format!("database = {:?}", database.url)).unwrap();
    assert_eq!(acemq(["outbox", "status"]).ended().code, Some(2));
    for (name, value) in [
        ("ACEMQ_DATABASE_URL", &database.url),
        ("DATABASE_URL", &database.url),
        ("ACEMQ_CONFIG", &file),
        ("XDG_CONFIG_HOME", &format!("{home}/.config")),
        ("HOME", &home.to_string()),
    ] {
        assert_eq!(acemq(["outbox", "status"]).env(name, value).ended().code, Some(0), "{name}");
    }
}

#[test]
#[ignore = "needs RabbitMQ"]
fn broker_url_password_and_log_filter_are_read() {
    let url = testkit::amqp_url();
    let mut url = url::Url::parse(&url).unwrap();
    let password = url.password().unwrap().to_owned();
    url.set_password(Some("wrong")).unwrap();
    let mut doctor = acemq(["doctor", "--no-management", "--user", url.username()]);
    doctor.env("ACEMQ_URL", url.as_str()).env("ACEMQ_PASSWORD", password);
    assert_eq!(doctor.ended().done().stderr, "");
    assert!(doctor.env("ACEMQ_LOG", "trace").ended().done().stderr.contains("TRACE"));
}

#[test]
#[ignore = "needs RabbitMQ"]
fn password_variable_without_user_flag_serves_only_url_without_password() {
    let mut url = url::Url::parse(&testkit::amqp4_url()).unwrap();
    let password = url.password().unwrap().to_owned();
    let doctor = |url: &url::Url, password: &str| {
        let mut doctor = acemq(["doctor", "--no-management"]);
        doctor.env("ACEMQ_URL", url.as_str()).env("ACEMQ_PASSWORD", password).ended()
    };
    doctor(&url, "of another broker").done();
    url.set_password(Some("wrong")).unwrap();
    assert_eq!(doctor(&url, &password).code, Some(4), "the variable was sent");
    url.set_password(None).unwrap();
    doctor(&url, &password).done();
    url.set_username("").unwrap();
    let refused = doctor(&url, &password);
    assert!(refused.code == Some(2) && refused.stderr.contains("pass --user"), "{refused:?}");
}

#[test]
#[ignore = "needs Python"]
fn no_color_is_read() {
    let python = testkit::python();
    let mut inspect = acemq(["inspect", "Cargo.toml"]);
    assert!(on_terminal(&python, 80, &inspect).contains('\x1b'));
    assert!(!on_terminal(&python, 80, inspect.env("NO_COLOR", "1")).contains('\x1b'));
}
