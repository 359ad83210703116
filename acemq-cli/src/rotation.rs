//! Secret files whose credentials change while a command runs.
//!
//! New connections use the file's current user, password or token. If anything else in a URL has
//! changed, the file is ignored until a restart. So is a list of broker URLs with different
//! credentials.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use acemq::security::Credentials;
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use tokio::task::spawn_blocking;

use crate::{failure::Result, secret::Secret};

/// A secret, and the file from which it can be read again.
#[derive(Clone, Debug)]
pub(crate) struct Rotating {
    latest: Arc<Mutex<Secret>>,
    file: Option<(PathBuf, Holds)>,
}

#[derive(Clone, Copy, Debug)]
enum Holds {
    Password,
    Url,
}

impl Rotating {
    pub(crate) fn password_file(file: &Path) -> Result<Self> {
        Ok(Self::of_file(Secret::read(file)?, file, Holds::Password))
    }

    pub(crate) fn url_file(file: &Path) -> Result<Self> {
        Ok(Self::of_file(Secret::read_url(file)?, file, Holds::Url))
    }

    fn of_file(secret: Secret, file: &Path, holds: Holds) -> Self {
        // A pipe can be read only once.
        Self { file: file.is_file().then(|| (file.to_owned(), holds)), ..secret.into() }
    }

    pub(crate) fn can_change(&self) -> bool {
        self.file.is_some()
    }

    pub(crate) fn latest(&self) -> Secret {
        self.latest.lock().clone()
    }

    /// Reads the file again. The last secret stays if the file is unreadable, as during an update, or
    /// if its URL differs in more than the credentials: open connections would not follow it.
    pub(crate) async fn reread(&self) -> Secret {
        let Some((file, holds)) = self.file.clone() else { return self.latest() };
        let last = self.latest();
        let read = move || match holds {
            Holds::Password => Secret::read(&file).ok(),
            Holds::Url => Secret::read_url(&file).ok().filter(|url| places(url) == places(&last)),
        };
        if let Ok(Some(secret)) = spawn_blocking(read).await {
            *self.latest.lock() = secret;
        }
        self.latest()
    }
}

impl From<Secret> for Rotating {
    fn from(secret: Secret) -> Self {
        Self { latest: Arc::new(Mutex::new(secret)), file: None }
    }
}

/// Splits what follows each `://` of a URL list into the `user:password` and the rest.
fn split(urls: &Secret) -> impl Iterator<Item = (Option<&str>, &str)> {
    urls.expose().split("://").skip(1).map(|url| {
        let authority = url.split(['/', '?']).next().unwrap_or_default();
        authority.rfind('@').map_or((None, url), |at| (Some(&url[..at]), &url[at + 1..]))
    })
}

/// The scheme, and the rest of each URL without its credentials. PostgreSQL also takes those as
/// parameters.
fn places(urls: &Secret) -> Vec<&str> {
    let is_login = |part: &str| part.starts_with("user=") || part.starts_with("password=");
    let parts = split(urls).flat_map(|(_, place)| place.split(['?', '&']));
    urls.expose().split("://").take(1).chain(parts.filter(|part| !is_login(part))).collect()
}

/// The credentials of a broker URL, or those that all URLs of a list share.
pub(crate) fn credentials_in(urls: &Secret) -> Option<Credentials> {
    let mut logins = split(urls).map(|(login, _)| login);
    let first = logins.next()??;
    let (user, password) = first.split_once(':').unwrap_or((first, ""));
    let decoded = |text| percent_decode_str(text).decode_utf8().ok();
    let credentials = Credentials::new(decoded(user)?, decoded(password)?);
    logins.all(|login| login == Some(first)).then_some(credentials)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn url_list_has_credentials_only_if_all_share_them() {
        for (urls, login) in [
            ("amqp://ada:p%40:,w@a/v", Some(("ada", "p@:,w"))),
            ("amqp://ada:p@a,amqp://ada:p@b", Some(("ada", "p"))),
            ("amqp://ada:p@a,amqp://bob:p@b", None),
            ("amqp://a:5672/v", None),
        ] {
            let expected = login.map(|(user, password)| Credentials::new(user, password));
            assert_eq!(credentials_in(&urls.parse().unwrap()), expected, "{urls}");
        }
    }

    #[tokio::test]
    async fn reread_accepts_only_new_credentials() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "postgres://ada:old@db/shop").unwrap();
        let url = Rotating::url_file(file.path()).unwrap();
        let rotated = "postgres://bob@db/shop?password=new";
        for text in [rotated, "", "postgres://bob:ne", "postgres://bob:new@db/other"] {
            fs::write(&file, text).unwrap();
            assert_eq!(url.reread().await.expose(), rotated, "{text}");
        }
    }
}
