use proptest::prelude::*;

use super::*;
use crate::error::ErrorKind;

#[test]
fn host_only_url_uses_defaults() {
    for url in [
        "amqp://broker",
        "amqp://broker/",
        "amqp://broker:5672//",
        "amqp://guest:guest@broker:5672/%2f",
    ] {
        let address = Address::parse(url).unwrap();
        assert_eq!(address.host, "broker");
        assert_eq!(address.port, 5672);
        assert_eq!(address.username, "guest");
        assert_eq!(address.password, "guest");
        assert_eq!(address.vhost, "/");
        assert_eq!(address.tuning.heartbeat, 10);
    }
    assert_eq!(Address::parse("amqps://broker").unwrap().port, 5671);
}

#[test]
fn url_parts_are_percent_decoded() {
    let address =
        Address::parse("amqp://a%40b:p%2Fw%3A@h.example:7/shop%2Feu?heartbeat=0").unwrap();
    assert_eq!(address.username, "a@b");
    assert_eq!(address.password, "p/w:");
    assert_eq!(address.vhost, "shop/eu");
    assert_eq!(address.tuning.heartbeat, 0);
}

#[test]
fn dot_segments_are_literal_vhost_names() {
    for (path, vhost) in
        [("/.", "."), ("/..", ".."), ("/%2e", "."), ("/%2E.", ".."), ("/...", "..."), (" ", "/")]
    {
        let address = Address::parse(&format!("amqp://broker{path}")).unwrap();
        assert_eq!(address.vhost, vhost, "{path}");
    }
    let address = Address::parse(" amqp://broker/a\n.b?heartbeat=5 ").unwrap();
    assert_eq!((&*address.vhost, address.tuning.heartbeat), ("a.b", 5));
}

#[test]
fn ipv6_host_parses_and_displays_in_brackets() {
    let address = Address::parse("amqp://[::1]:5673").unwrap();
    assert_eq!(address.host, "::1");
    assert_eq!(address.to_string(), "amqp://guest@[::1]:5673/");
}

#[test]
fn url_display_and_debug_hide_password() {
    let address = Address::parse("amqp://ada:hush@broker/shop").unwrap();
    for shown in [format!("{address}"), format!("{address:?}")] {
        assert!(!shown.contains("hush"), "{shown}");
        assert!(shown.contains("ada"), "{shown}");
    }
}

#[test]
fn invalid_url_error_hides_password() {
    for url in [
        "ada:hush@broker",
        "http://ada:hush@broker",
        "amqp://ada:hush@",
        "amqp://ada:hush@broker:port",
        "amqp://ada:hush@broker:70000",
        "amqp://ada:hush@broker/a/b",
        "amqp://ada:hush%FF@broker",
        "amqp://ada:hush%zz@broker",
        "amqp://ada:hush@broker/%zz",
        "amqp://ada:hush@broker/shop%2",
        "amqp://ada:hush@broker?heartbeat=soon",
        "amqp://ada:hush@broker?verify=verify_peer",
        "amqp://ada:hush@broker?cacertfile=hush",
        "amqp://ada:hush@broker?password=hush",
        "amqp://ada:hush@broker?heartbeat=1&heartbeat=2",
        "amqp://ada:hush@broker?heartbeat",
        "amqp://ada:hush@broker?connection_timeout=0",
        "amqp://ada:hush@broker?channel_max=70000",
        "amqp://ada:hush@broker?frame_max=4095",
        "amqp://ada:hush@broker?frame_max=1048577",
        "amqp://ada:hush@broker?frame_max=4294967295",
        "amqp://ada:hush@broker?auth_mechanism=hush",
        "amqps://ada:hush@broker?verify=hush",
        "amqps://ada:hush@broker?certfile=hush",
        "amqps://ada:hush@broker?keyfile=hush",
        "amqps://ada:hush@broker?server_name_indication=disable",
        "amqps://ada:hush@broker?fail_if_no_peer_cert=true",
        "amqp://:hush@broker",
        "amqp://:@broker",
        "amqp://@broker",
        " amqp://\t:@broker",
        "amqp://ada:hush@broker/a/../b",
        "amqp://ada:hush%00@broker",
        "amqp://ada:hush@broker/#hush",
        "amqp://ada:?hush@broker",
        "amqp://ada:/hush@broker",
        "amqp://ada:12/hush@broker",
        "amqp://ada:12?hush!=1",
        "hush",
        "",
    ] {
        let error = Address::parse(url).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config, "{url}");
        assert!(!format!("{error} {error:?}").contains("hush"), "{url}: {error:?}");
    }
}

#[test]
fn rabbitmq_url_parameters_are_parsed() {
    let address = Address::parse(
        "amqp://broker?heartbeat=5&connection_timeout=1500&channel_max=7&frame_max=8192&auth_mechanism=PLAIN",
    )
    .unwrap();
    assert_eq!(address.tuning.heartbeat, 5);
    assert_eq!(address.tuning.channel_max, 7);
    assert_eq!(address.tuning.frame_max, 8192);
    assert_eq!(address.connection_timeout, Some(Duration::from_millis(1500)));
    assert!(address.tls.is_none());

    let address = Address::parse(
        "amqps://broker?cacertfile=/a+b%20c/ca.pem&certfile=c.pem&keyfile=k.pem&verify=verify_peer&server_name_indication=shop.example",
    )
    .unwrap();
    let tls = address.tls.unwrap();
    let shown = format!("{tls:?}");
    for part in ["/a+b c/ca.pem", "c.pem", "k.pem", "shop.example", "Required"] {
        assert!(shown.contains(part), "{part}: {shown}");
    }
    assert_eq!(tls.name_for("broker"), "shop.example");
    let tls = Address::parse("amqps://broker?verify=verify_none").unwrap().tls.unwrap();
    assert!(tls.verifies_nothing());
    assert!(Address::parse("amqps://broker?heartbeat=5").unwrap().tls.is_none());
}

#[test]
fn zero_frame_max_means_one_mebibyte() {
    let address = Address::parse("amqp://broker?frame_max=0").unwrap();
    assert_eq!(address.tuning.frame_max, 1024 * 1024);
}

#[test]
fn unknown_url_parameter_is_named_in_error() {
    let error = Address::parse("amqps://broker?depth=2").unwrap_err();
    assert!(error.to_string().contains("\"depth\""), "{error}");
}

#[test]
fn url_shows_overridden_user_and_none_for_external() {
    let address = Address::parse("amqps://ada:hush@broker").unwrap();
    let other = address.with_login(&Credentials::new("bea", "secret"));
    assert_eq!(other.to_string(), "amqps://bea@broker:5671/");
    assert_eq!(other.password, "secret");
    let same = address.with_login(&Credentials::password_only("secret"));
    assert_eq!(same.user(), Some("ada"));
    let external = Address::parse("amqps://ada:hush@broker?auth_mechanism=external").unwrap();
    assert_eq!(external.to_string(), "amqps://broker:5671/");
    assert_eq!(external.user(), None);
}

proptest! {
    #[test]
    fn any_credentials_survive_percent_encoding(user in "[^\0]{1,20}", password in "[^\0]{0,40}") {
        let encode = |text: &str| -> String {
            text.bytes().map(|byte| format!("%{byte:02X}")).collect()
        };
        let url = format!("amqp://{}:{}@broker/shop", encode(&user), encode(&password));
        let address = Address::parse(&url).unwrap();
        prop_assert_eq!(&address.username, &user);
        prop_assert_eq!(&address.password, &password);
    }

    #[test]
    fn arbitrary_url_does_not_panic(text in "\\PC{0,80}", scheme in "amqps?://") {
        let _ = Address::parse(&text);
        let _ = Address::parse(&format!("{scheme}{text}"));
    }
}
