//! The console behind nginx: the path prefix, a token from a file, and the operator's name.

use std::{fs, net::Ipv4Addr};

use serde_json::{Value, json};
use tempfile::NamedTempFile;
use testkit::Nginx;

use super::{
    http::{Answer, send, send_from},
    running::{Console, command},
};
use crate::support::Run as _;

const TOKEN: &str = "c2hhcmVk+/dG9rZW4tMTIzNDU2Nzg=";
const ORDERS: &str = "/acemq/dead-letters/orders.dlq";
/// The address from which nginx connects. The tests connect from 127.0.0.1.
const PROXY: &str = "127.0.0.2";

fn token_file(text: &str) -> NamedTempFile {
    let file = NamedTempFile::new().expect("a file");
    fs::write(&file, text).expect("the token written");
    file
}

async fn team_console(file: &NamedTempFile) -> Console {
    let flags = "--demo --path-prefix /acemq/ --allow-host ops.example:8443 \
                 --user-header X-Forwarded-User --trusted-proxy 127.0.0.2/31";
    let mut command = command(&Vec::from_iter(flags.split(' ')));
    Console::start_with(command.arg("--token-file").arg(file.path()), Some(TOKEN)).await
}

/// A browser at `https://ops.example:8443`, where nginx has authenticated the user `ada`.
async fn browse(nginx: &Nginx, request: &str, cookie: &str, body: &str) -> Answer {
    let headers = [
        ("host", "ops.example:8443"),
        ("origin", "https://ops.example:8443"),
        ("x-forwarded-user", "mallory"),
        ("cookie", cookie),
    ];
    send(nginx.address(), request, &headers, body).await
}

#[tokio::test]
#[ignore = "needs nginx"]
async fn team_signs_in_and_acts_through_nginx() {
    let file = token_file(&format!("{TOKEN}\n"));
    let console = team_console(&file).await;
    console.until(ORDERS, "Read queue").await;
    console.until(ORDERS, "Replay all").await;
    let (address, csrf) = (console.address, console.csrf().await);
    for directives in [
        format!("proxy_pass http://{address}; proxy_set_header Host $host;"),
        // With a path, nginx removes the prefix.
        format!("proxy_pass http://{address}/; proxy_set_header Host $http_host;"),
        format!("proxy_pass http://{address};"),
    ] {
        let server = format!(
            "location /acemq/ {{ {directives} proxy_bind {PROXY}; \
             proxy_set_header X-Forwarded-User ada; proxy_set_header X-Forwarded-Proto https; }}"
        );
        let nginx = Nginx::start(&server).await;
        assert_eq!(browse(&nginx, "GET /acemq/healthz", "", "").await.body, "ok\n");

        let deep_link = format!("{ORDERS}?search=inventory");
        let form = browse(&nginx, &format!("GET {deep_link}"), "", "").await;
        assert_eq!((form.status, form.form("")), (401, deep_link.clone()), "{directives}");
        let sign_in = format!("POST {deep_link}");
        assert_eq!(browse(&nginx, &sign_in, "", "token=wrong").await.status, 401);
        let fields = serde_urlencoded::to_string([("token", TOKEN)]).unwrap();
        let signed_in = browse(&nginx, &sign_in, "", &fields).await;
        assert_eq!(signed_in.header("location"), Some(&*deep_link));
        let (cookie, attributes) =
            signed_in.header("set-cookie").unwrap().split_once("; ").unwrap();
        assert_eq!(attributes, "Path=/acemq; HttpOnly; SameSite=Lax; Secure");

        let page = browse(&nginx, &format!("GET {deep_link}"), cookie, "").await;
        let urls = ["href", "src", "action", "formaction"].map(|name| page.attributes(name, "/"));
        assert!(urls.iter().flatten().all(|url| url.starts_with("/acemq/")), "{urls:?}");
        for url in page.attributes("href", "/").iter().take(10).chain(&urls[1]) {
            assert_eq!(
                browse(&nginx, &format!("GET {url}"), cookie, "").await.status,
                200,
                "{url}"
            );
        }

        let row = format!("GET {}", page.attributes("href", "?position=")[0]);
        let replay = format!("POST {}", browse(&nginx, &row, cookie, "").await.form("/replay"));
        let preview = browse(&nginx, &replay, cookie, &csrf).await;
        let action = preview.header("location").expect(&preview.body);
        browse(&nginx, &format!("POST {action}/confirm"), cookie, &csrf).await;
        assert!(console.until(action, "badge done").await.body.contains("<dd>ada</dd>"));
        let entry = console.audit().pop().unwrap();
        assert_eq!(entry["user"], "ada");
        assert!(entry["peer"].as_str().unwrap().starts_with(PROXY), "{entry}");
    }
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "binds 127.0.0.2")]
async fn user_header_counts_only_from_the_trusted_proxy() {
    let file = token_file(TOKEN);
    let console = team_console(&file).await;
    let headers = [("cookie", &*console.cookie), ("x-forwarded-user", "ada")];
    for (record, source, user) in
        [(1_000, 1, Value::Null), (1_001, 4, Value::Null), (1_002, 3, json!("ada"))]
    {
        let form = format!("/acemq/outbox/retry?table=acemq_outbox&id=receipt-{record}");
        let (action, source) = (console.preview(&form).await, Ipv4Addr::new(127, 0, 0, source));
        let confirm = format!("POST {action}/confirm");
        send_from(source, console.address, &confirm, &headers, &console.csrf().await).await;
        console.until(&action, "badge done").await;
        assert_eq!(console.audit().pop().unwrap()["user"], user, "from {source}");
    }
    // The name does not replace the token, and only the probe ignores the host.
    let (proxy, address) = (PROXY.parse().unwrap(), console.address);
    assert_eq!(send_from(proxy, address, "GET /acemq", &headers[1..], "").await.status, 401);
    let other = [("host", "other.example"), headers[0]];
    assert_eq!(send(address, "GET /acemq/healthz", &other[..1], "").await.status, 200);
    assert_eq!(send(address, "GET /acemq/", &other, "").await.status, 403);
}

#[test]
fn invalid_team_settings_are_refused() {
    let (short, spaced) = (token_file("s3cret"), token_file("s3cret s3cret s3cret"));
    for (arguments, said) in [
        (["--token-file", short.path().to_str().unwrap()], "at least 16"),
        (["--token-file", spaced.path().to_str().unwrap()], "without spaces"),
        (["--path-prefix", "acemq"], "such as /acemq"),
        (["--path-prefix", "//other.example"], "such as /acemq"),
        (["--allow-host", "https://ops.example"], "without a scheme"),
        (["--user-header", "X-Forwarded-User"], "--trusted-proxy"),
        (["--trusted-proxy", "127.0.0.2"], "--user-header"),
    ] {
        let ended = command(&arguments).arg("--demo").ended();
        assert!(ended.code == Some(2) && ended.stderr.contains(said), "{ended:?}");
        assert!(!ended.stderr.contains("s3cret"));
    }
}
