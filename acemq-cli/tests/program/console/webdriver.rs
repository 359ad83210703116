//! The few WebDriver commands that the browser tests need.

use std::time::Duration;

use serde_json::{Value, json};
use testkit::ChromeDriver;
use tokio::time::{Instant, sleep};

use super::{PATIENCE, http::send};

pub(super) const ENTER: &str = "\u{e007}";
const PAUSE: Duration = Duration::from_millis(50);

pub(super) struct Browser {
    driver: ChromeDriver,
    session: String,
}

impl Browser {
    pub(super) async fn start() -> Self {
        let driver = ChromeDriver::start().await;
        let options = json!({ "binary": driver.chromium(), "args": driver.arguments() });
        let wanted = json!({ "capabilities": { "alwaysMatch": {
            "goog:chromeOptions": options,
            "goog:loggingPrefs": { "browser": "ALL" },
            "timeouts": { "script": null },
        }}});
        let mut this = Self { driver, session: String::new() };
        let session = this.call("", wanted).await;
        this.session = format!("/{}", session["sessionId"].as_str().expect("a session"));
        this.resize(1280).await;
        this
    }

    async fn attempt(&self, command: &str, arguments: Value) -> Result<Value, Value> {
        let request = format!("POST /session{}{command}", self.session);
        let answer = send(self.driver.address(), &request, &[], &arguments.to_string()).await;
        let value = serde_json::from_str::<Value>(&answer.body).expect("JSON")["value"].take();
        if answer.status == 200 { Ok(value) } else { Err(value["message"].clone()) }
    }

    async fn call(&self, command: &str, arguments: Value) -> Value {
        self.attempt(command, arguments).await.expect(command)
    }

    /// Retries, because a page may be loading or updating itself.
    async fn retry<T>(&self, what: &str, attempt: impl AsyncFn() -> Result<T, Value>) -> T {
        let deadline = Instant::now() + PATIENCE;
        loop {
            match attempt().await {
                Err(_) if Instant::now() < deadline => sleep(PAUSE).await,
                result => return result.expect(what),
            }
        }
    }

    pub(super) async fn open(&self, url: &str) {
        self.call("/url", json!({ "url": url })).await;
    }

    pub(super) async fn resize(&self, width: u32) {
        let size =
            json!({ "width": width, "height": 900, "deviceScaleFactor": 1, "mobile": false });
        let command = json!({ "cmd": "Emulation.setDeviceMetricsOverride", "params": size });
        self.call("/goog/cdp/execute", command).await;
    }

    async fn run(&self, expression: &str) -> Result<Value, Value> {
        self.attempt(
            "/execute/sync",
            json!({ "script": format!("return {expression}"), "args": [] }),
        )
        .await
    }

    pub(super) async fn evaluate(&self, expression: &str) -> Value {
        self.run(expression).await.expect(expression)
    }

    /// Waits until the page has loaded and a JavaScript expression is true.
    pub(super) async fn until(&self, expression: &str) {
        let test = format!(
            "document.readyState == 'complete' && Boolean({expression}) || document.body.innerText"
        );
        self.retry(expression, async || {
            self.run(&test).await.and_then(|it| if it == true { Ok(()) } else { Err(it) })
        })
        .await;
    }

    /// Waits until an element that matches the CSS selector shows the text.
    pub(super) async fn sees(&self, selector: &str, text: &str) {
        let (selector, text) = (json!(selector), json!(text));
        self.until(&format!(
            "[...document.querySelectorAll({selector})].some(it => it.innerText.includes({text}))"
        ))
        .await;
    }

    async fn on(&self, xpath: &str, commands: &[(&str, Value)]) {
        self.retry(xpath, async || {
            let found =
                self.attempt("/element", json!({ "using": "xpath", "value": xpath })).await?;
            let id = found.as_object().and_then(|it| it.values().next()?.as_str()).expect("an id");
            for (command, arguments) in commands {
                self.attempt(&format!("/element/{id}/{command}"), arguments.clone()).await?;
            }
            Ok(())
        })
        .await;
    }

    /// Clicks the first link or button with exactly this text.
    pub(super) async fn click(&self, text: &str) {
        self.on(&format!("(//a | //button)[. = '{text}']"), &[("click", json!({}))]).await;
    }

    /// Replaces the text of a form field.
    pub(super) async fn fill(&self, name: &str, text: &str) {
        let commands = [("clear", json!({})), ("value", json!({ "text": text }))];
        self.on(&format!("//*[@name = '{name}']"), &commands).await;
    }

    /// Replaces the text of a form field with one that no keyboard can type.
    pub(super) async fn paste(&self, name: &str, text: &str) {
        self.fill(name, "x").await;
        self.evaluate("document.activeElement.select()").await;
        self.evaluate(&format!("document.execCommand('insertText', false, {})", json!(text))).await;
    }

    /// Waits until a form field has this text.
    pub(super) async fn has_value(&self, name: &str, text: &str) {
        self.until(&format!("document.querySelector('[name={name}]')?.value == {}", json!(text)))
            .await;
    }

    /// Presses keys, wherever the focus is.
    pub(super) async fn press(&self, keys: &str) {
        let strokes = keys
            .chars()
            .flat_map(|key| ["keyDown", "keyUp"].map(|it| json!({ "type": it, "value": key })));
        let keyboard =
            json!({ "type": "key", "id": "keyboard", "actions": strokes.collect::<Vec<_>>() });
        self.call("/actions", json!({ "actions": [keyboard] })).await;
    }

    /// Ends the session, and fails if a page raised a script error or violated its policy.
    pub(super) async fn close(self) {
        let log = self.call("/se/log", json!({ "type": "browser" })).await;
        let mut entries = log.as_array().expect("a log").iter();
        assert!(entries.all(|it| it["source"] == "network" || it["level"] != "SEVERE"), "{log:#}");
        send(self.driver.address(), &format!("DELETE /session{}", self.session), &[], "").await;
    }
}
