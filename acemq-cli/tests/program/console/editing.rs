//! An edited body arrives as it was typed, or the edit is refused.

use super::{
    browser::{confirm, sign_in},
    scene::{Letter, Scene, letter},
    webdriver::Browser,
};
use crate::support::{Run as _, acemq};

fn labelled(number: u64, content_type: &str, body: impl Into<Vec<u8>>) -> Letter {
    (letter(number).0.with_content_type(content_type.into()), body.into())
}

#[tokio::test]
#[ignore = "needs RabbitMQ and Chromium"]
async fn edit_outside_the_labelled_charset_is_refused_and_kept() {
    let scene = Scene::new("charset").await;
    let charsets = [(1, "Shift_JIS"), (2, "ISO-8859-1")];
    let text = |(number, charset)| labelled(number, &format!("text/plain; charset={charset}"), "?");
    scene.fail(charsets.map(text)).await;
    let (console, browser) = (scene.console(&[]).await, Browser::start().await);
    sign_in(&browser, &console).await;
    for (number, charset) in charsets {
        browser.open(&console.url(&scene.page)).await;
        browser.click(&format!("o-{number}")).await;
        browser.click("Edit and replay…").await;
        browser.fill("body", "東京").await;
        browser.click("Preview replay").await;
        browser.sees("[role=alert]", charset).await;
        browser.has_value("body", "東京").await;
        browser.fill("body", "Tokyo").await;
        browser.click("Preview replay").await;
        confirm(&browser, "Replay 1 edited message").await;
    }
    assert!(scene.messages(&scene.queue).await.iter().all(|it| it.body() == "Tokyo"));
    scene.holds(&scene.queue, 2).await;
    browser.close().await;
    scene.close().await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn body_file_outside_the_labelled_charset_is_refused() {
    const DECLARED: &str = r#"<?xml version="1.0" encoding="Shift_JIS"?>"#;
    let scene = Scene::new("charset").await;
    let cases = [
        ("text/plain; charset=Shift_JIS", "東京".to_owned()),
        ("application/json;Charset=\"ISO-8859-1\"", "\"東京\"".to_owned()),
        ("text/plain; charset=UTF-16", "Tokyo".to_owned()),
        ("application/xml", format!("{DECLARED}<a>é</a>")),
    ];
    scene.fail((0..).zip(&cases).map(|(number, (label, _))| labelled(number, label, "?"))).await;
    let replay = |number: u64, flags: &[&str], body: &[u8]| {
        let id = format!("o-{number}");
        let mut command = acemq(["dlq", "replay", &scene.queue, "--id", &id, "--body-file", "-"]);
        command.arg("--no-management").args(flags).env("ACEMQ_URL", &scene.url).fed(body)
    };
    for (number, (label, body)) in (0..).zip(&cases) {
        let ended = replay(number, &[], body.as_bytes());
        assert!(ended.code == Some(2) && ended.stderr.contains("is UTF-8"), "{label}: {ended:?}");
    }
    scene.holds(&scene.dlq, 4).await;

    let shift_jis = [DECLARED.as_bytes(), b"<a>\x93\x8c\x8b\x9e</a>"].concat();
    replay(0, &["--content-type", "text/plain; charset=utf-8"], "東京".as_bytes()).done();
    replay(3, &[], &shift_jis).done();
    let replayed = scene.messages(&scene.queue).await;
    let bodies = Vec::from_iter(replayed.iter().map(|it| &it.body()[..]));
    assert_eq!(bodies, ["東京".as_bytes(), &shift_jis]);
    scene.close().await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn editor_takes_json_up_to_256_kib_and_explains_a_larger_body() {
    let scene = Scene::new("large").await;
    let numbers = |kib: usize| format!("[{}1]", "1,".repeat(kib * 512 - 2));
    let json = |(number, kib)| labelled(number, "application/json", numbers(kib));
    scene.fail([(1, 256), (2, 257)].map(json)).await;
    let console = scene.console(&[]).await;
    let list = console.get(&format!("{}?sort=oldest", scene.page)).await;
    let [fits, too_large] = &list.attributes("href", "?position=")[..] else { panic!() };

    let links = console.get(fits).await.attributes("href", "/edit");
    let editor = console.get(links.first().expect("a link to the editor")).await;
    assert!(editor.body.contains(&numbers(256)));
    let edited = numbers(256).replace('1', "2");
    let fields = serde_urlencoded::to_string([("body", &edited)]).unwrap();
    console.carry_out(&editor.form("/edit"), &fields, &[]).await;
    assert!(scene.messages(&scene.queue).await[0].body() == &edited);

    let page = console.get(too_large).await.body;
    assert!(page.contains("cannot be edited here: it is larger than 256 KiB"));
    scene.close().await;
}
