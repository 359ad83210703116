//! What the cases share.

use std::{fmt::Debug, time::Duration};

use tokio::time::{sleep, timeout};

use crate::{
    error::{BoxError, Error, ErrorKind, Result, chain},
    runtime::store_call,
};

pub(super) const HOUR: Duration = Duration::from_secs(3_600);
pub(super) const MOMENT: Duration = Duration::from_millis(20);
pub(super) const DEADLINE: Duration = Duration::from_secs(90);

/// Keys that some collation, code page or quoting would merge or break.
pub(super) const SIMILAR_KEYS: [&str; 13] = [
    "a1",
    "A1",
    "a1 ",
    "á1",
    "a\u{301}1",
    "ａ１",
    "a-1",
    "a01",
    "%411",
    "📦",
    "📫",
    "a\r\n1",
    "'\"\\ $1 ?",
];

pub(super) type Checked<T = ()> = Result<T, BoxError>;

/// What a failed case would cost in production.
pub(super) const LOSS: &str = "messages can be lost";
pub(super) const REPEATS: &str = "a message can take effect twice";
pub(super) const LOSS_OR_REPEATS: &str = "a message can be lost, or take effect twice";
pub(super) const STALLS: &str = "messages can be held up";
pub(super) const GROWTH: &str = "its table can grow without limit";

/// The failures of the cases that have run.
#[derive(Default)]
pub(super) struct Report(Vec<String>);

impl Report {
    /// Returns whether the case has passed.
    pub(super) fn run(
        &mut self,
        name: &str,
        cost: &str,
        case: impl Future<Output = Checked>,
    ) -> impl Future<Output = bool> {
        let case = Box::pin(case);
        async move {
            let cause = match timeout(DEADLINE, case).await {
                Ok(Ok(())) => return true,
                Ok(Err(cause)) => chain(&*cause),
                Err(_) => format!("it has not reached the expected state after {DEADLINE:?}"),
            };
            self.0.push(format!("the store fails the case {name:?}, so {cost}: {cause}"));
            false
        }
    }

    /// Adds the failures of another suite.
    #[cfg(feature = "portable")]
    pub(super) fn include(&mut self, suite: Result<()>) {
        self.0.extend(suite.err().map(|error| error.to_string()));
    }

    pub(super) fn finish(self) -> Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }
        Err(Error::new(ErrorKind::Store, self.0.join("\n")))
    }
}

pub(super) fn expect<T: Debug + PartialEq>(what: &str, found: T, expected: T) -> Checked {
    if found == expected {
        return Ok(());
    }
    Err(format!("{what}: expected {expected:?}, found {found:?}").into())
}

/// Polls until `condition` holds. The case's deadline ends the wait.
pub(super) async fn until(condition: impl AsyncFn() -> Result<bool>) -> Checked {
    while !condition().await? {
        sleep(MOMENT).await;
    }
    Ok(())
}

/// Racing calls may deadlock, after which consumers and relays call again.
pub(super) async fn racing<T, F: Future<Output = Result<T>>>(call: impl Fn() -> F) -> Result<T> {
    store_call::with_retries("race", store_call::TIMEOUT, call).await
}

pub(super) fn unique() -> String {
    uuid::Uuid::new_v4().simple().to_string()
}

/// [`SIMILAR_KEYS`] under a new prefix, and two of the greatest length that differ at their end.
pub(super) fn similar_keys() -> Vec<String> {
    let prefix = unique();
    let long = ["a", "b"].map(|end| format!("{prefix}{}{end}", "Ä".repeat(111)));
    SIMILAR_KEYS.iter().map(|key| format!("{prefix}/{key}")).chain(long).collect()
}
