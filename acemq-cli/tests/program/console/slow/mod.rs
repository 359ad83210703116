//! Flows in a browser. Starting one is expensive, so each test runs several cases in the same.

#![expect(clippy::unwrap_used, reason = "the cases are parts of tests")]

mod drafts;
mod lists;
mod outages;
mod outcomes;
mod workers;

use std::panic::AssertUnwindSafe;

use futures_util::{FutureExt as _, future::LocalBoxFuture};

use super::{browser::sign_in, running::Console, scene::Scene, webdriver::Browser};
use crate::database::Database;

/// Runs every case, so that one failure does not hide the others.
async fn run_all<const N: usize>(cases: [LocalBoxFuture<'_, ()>; N]) {
    let mut failed = Vec::new();
    for (number, case) in (1..).zip(cases) {
        failed.extend(AssertUnwindSafe(case).catch_unwind().await.err().map(|_| number));
    }
    assert!(failed.is_empty(), "the cases {failed:?} of {N} have failed");
}

/// Signs in and opens a page.
async fn visit(browser: &Browser, console: &Console, page: &str) {
    sign_in(browser, console).await;
    browser.open(&console.url(page)).await;
}

async fn console_on(scene: &Scene, database: &Database) -> Console {
    Console::start(scene.command(&[]).env("ACEMQ_DATABASE_URL", &database.url)).await
}

/// The page of an instance of [`crate::checkout::Checkout`].
fn instance(id: &str) -> String {
    format!("/sagas/instance?table=acemq_saga&saga=checkout&id={id}")
}
