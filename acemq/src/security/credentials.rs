//! Credentials and their providers.

use std::{
    env, fmt, io,
    panic::AssertUnwindSafe,
    path::{Path, PathBuf},
    sync::Arc,
    thread,
};

use futures_util::{FutureExt as _, future::BoxFuture};
use tokio::sync::{Semaphore, oneshot};

use crate::{
    error::{BoxError, Error, ErrorKind, Result},
    util::text_file,
};

/// A password and an optional user name, which defaults to the URL's user.
///
/// ```
/// use acemq::security::Credentials;
///
/// let login = Credentials::new("orders", "s3cret");
/// assert_eq!(login.user(), Some("orders"));
/// assert!(!format!("{login:?}").contains("s3cret"));
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    user: Option<String>,
    password: String,
}

impl Credentials {
    /// Creates credentials from a user name and password.
    pub fn new(user: impl Into<String>, password: impl Into<String>) -> Self {
        Self { user: Some(user.into()), password: password.into() }
    }

    /// Creates credentials for the URL's user, or for `guest` if the URL has none.
    pub fn password_only(password: impl Into<String>) -> Self {
        Self { user: None, password: password.into() }
    }

    /// The user name, or `None` to use the URL's user.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        self.user.as_deref()
    }

    pub(crate) fn password(&self) -> &str {
        &self.password
    }

    /// Parses a credentials file: `password` or `user:password`. Trailing whitespace is ignored.
    ///
    /// A password may contain a colon, and a user name is logged. So if the URL names a user, nothing
    /// else is taken for one.
    fn parse(text: &str, url_user: Option<&str>) -> Self {
        let text = text.trim_end();
        let login = match url_user {
            Some(user) => text.strip_prefix(&format!("{user}:")).map(|password| (user, password)),
            None => text.split_once(':'),
        };
        login
            .map_or_else(|| Self::password_only(text), |(user, password)| Self::new(user, password))
    }
}

/// The advice for a refused password that ends in a line break, as one from `echo` does. It is not
/// trimmed, because the server may have been given the same secret.
pub(crate) fn line_break_advice(password: &str) -> Option<&'static str> {
    let advice =
        "the password ends in a line break; remove that, or check the user and the password";
    password.ends_with(['\n', '\r']).then_some(advice)
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("user", &self.user).finish_non_exhaustive()
    }
}

/// A source of credentials that overrides the URL. It is called on every connection attempt, so a
/// rotated password takes effect at the next reconnect.
///
/// If the password is an OAuth 2 token (a JWT with an `exp` claim), each connection also calls the
/// provider whenever half of the token's remaining lifetime has passed, at most once a second. A
/// token that expires later replaces the current one without a reconnect.
/// If the broker refuses an expired token, the client reconnects, and is not ready until the provider
/// returns a valid one.
///
/// Use a provider for an OAuth 2 token, because a token in the URL cannot be renewed.
///
/// Pass it to [`Connect::credentials`](crate::Connect::credentials). If the provider fails,
/// [`connect`](crate::connect()) returns the error. A reconnecting client calls the provider again
/// on its next attempt.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> acemq::Result<()> {
/// use acemq::security::{Credentials, CredentialsProvider};
///
/// # async fn lease_from_vault() -> Result<(String, String), std::io::Error> {
/// #     Ok(("orders-7".into(), "s3cret".into()))
/// # }
/// let from_vault = CredentialsProvider::function(|| async {
///     let (user, password) = lease_from_vault().await?;
///     Ok(Credentials::new(user, password))
/// });
/// let mq = acemq::connect("memory://credentials-example").credentials(from_vault).await?;
/// mq.close().await
/// # }
/// ```
#[derive(Clone)]
pub struct CredentialsProvider(CredentialsSource);

type Function = dyn Fn() -> BoxFuture<'static, Result<Credentials, BoxError>> + Send + Sync;

#[derive(Clone)]
enum CredentialsSource {
    Environment { user: Option<String>, password: String },
    File(CredentialsFile),
    Fixed(Credentials),
    Function(Arc<Function>),
}

#[derive(Clone)]
struct CredentialsFile {
    path: PathBuf,
    url_user: Option<String>,
    /// One permit, shared by all clones.
    reading: Arc<Semaphore>,
}

impl CredentialsFile {
    /// Reads the file on a dedicated thread, because runtime shutdown waits for the blocking pool.
    /// If a read hangs, as on a FIFO or a stale network mount, the permit keeps later attempts from
    /// spawning more threads.
    async fn read(&self) -> io::Result<String> {
        let reading = Arc::clone(&self.reading).acquire_owned().await.map_err(io::Error::other)?;
        let (sender, text) = oneshot::channel();
        let path = Path::to_owned(&self.path);
        thread::Builder::new().name("acemq-login".to_owned()).spawn(move || {
            let text = text_file::read_value(&path);
            drop(reading);
            // The caller may have timed out.
            let _ = sender.send(text);
        })?;
        text.await.map_err(io::Error::other)?
    }
}

impl CredentialsProvider {
    /// Always returns `credentials`.
    #[must_use]
    pub fn fixed(credentials: Credentials) -> Self {
        Self(CredentialsSource::Fixed(credentials))
    }

    /// Reads the user name and password from environment variables.
    pub fn environment(
        user_variable: impl Into<String>,
        password_variable: impl Into<String>,
    ) -> Self {
        let user = Some(user_variable.into());
        Self(CredentialsSource::Environment { user, password: password_variable.into() })
    }

    /// Reads the password for the URL's user from an environment variable.
    pub fn environment_password(password_variable: impl Into<String>) -> Self {
        Self(CredentialsSource::Environment { user: None, password: password_variable.into() })
    }

    /// Reads a file containing the password of the URL's user, which may follow that name and a colon.
    /// If the URL names no user, the file contains `user:password`, or the password of `guest`.
    /// The file is UTF-8, or UTF-16 with a byte order mark.
    /// Blank lines and trailing whitespace are ignored, and a second line is an error.
    ///
    /// A read that hangs fails the attempt after
    /// [`connect_timeout`](crate::Connect::connect_timeout) and occupies one thread until it returns.
    pub fn file(path: impl Into<PathBuf>) -> Self {
        Self(CredentialsSource::File(CredentialsFile {
            path: path.into(),
            url_user: None,
            reading: Arc::new(Semaphore::new(1)),
        }))
    }

    /// Calls an async function. Its future is dropped after
    /// [`connect_timeout`](crate::Connect::connect_timeout).
    ///
    /// If the function returns an [`Error`], its kind is preserved. Other errors are treated as an
    /// unavailable secret store ([`ErrorKind::Connect`]).
    pub fn function<F, Fut>(function: F) -> Self
    where
        F: Fn() -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<Credentials, BoxError>> + Send + 'static,
    {
        Self(CredentialsSource::Function(Arc::new(move || function().boxed())))
    }

    /// Tells a file's provider which user the URL names, if any.
    pub(crate) fn with_url_user(mut self, user: Option<&str>) -> Self {
        if let CredentialsSource::File(file) = &mut self.0 {
            file.url_user = user.map(str::to_owned);
        }
        self
    }

    /// Loads the credentials for one connection attempt.
    pub(crate) async fn load(&self) -> Result<Credentials> {
        let credentials = match &self.0 {
            CredentialsSource::Environment { user, password } => Credentials {
                user: user.as_deref().map(variable).transpose()?,
                password: variable(password)?,
            },
            CredentialsSource::File(file) => {
                let path = &file.path;
                let text = file.read().await.map_err(|error| {
                    let why = format!(
                        "cannot load credentials: the file {}: {error}; it must be readable and \
                         contain password or user:password",
                        path.display()
                    );
                    Error::new(ErrorKind::Authentication, why).with_quoted_source(error)
                })?;
                if text.trim_end().is_empty() {
                    let why = format!(
                        "cannot load credentials: the file {} is empty; it must contain password \
                         or user:password",
                        path.display()
                    );
                    return Err(Error::new(ErrorKind::Authentication, why));
                }
                Credentials::parse(&text, file.url_user.as_deref())
            }
            CredentialsSource::Fixed(credentials) => credentials.clone(),
            CredentialsSource::Function(function) => call_function(&**function).await?,
        };
        let texts = [Some(&*credentials.password), credentials.user()];
        if texts.into_iter().flatten().any(|text| text.contains('\0')) {
            let why = "cannot load credentials: the user name and password must not contain a NUL";
            return Err(Error::new(ErrorKind::Authentication, why));
        }
        Ok(credentials)
    }
}

fn variable(name: &str) -> Result<String> {
    env::var(name).map_err(|error| {
        let why = match error {
            env::VarError::NotPresent => "is not set",
            // The error would include the value.
            env::VarError::NotUnicode(_) => "is not UTF-8",
        };
        let text = format!("cannot load credentials: the environment variable {name} {why}");
        Error::new(ErrorKind::Authentication, text)
    })
}

/// Calls the user's function and catches its panics, which would end the connection's background
/// task.
async fn call_function(function: &Function) -> Result<Credentials> {
    let answer = AssertUnwindSafe(async { function().await }).catch_unwind().await;
    let error = match answer {
        Ok(Ok(credentials)) => return Ok(credentials),
        Ok(Err(error)) => error,
        Err(_) => "the function panicked".into(),
    };
    let kind = error.downcast_ref::<Error>().map_or(ErrorKind::Connect, Error::kind);
    Err(Error::new(kind, format!("cannot load credentials: {error}")).with_quoted_source(error))
}

impl From<Credentials> for CredentialsProvider {
    fn from(credentials: Credentials) -> Self {
        Self::fixed(credentials)
    }
}

impl fmt::Debug for CredentialsProvider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut out = f.debug_struct("CredentialsProvider");
        match &self.0 {
            CredentialsSource::Environment { user, password } => {
                out.field("user_variable", user).field("password_variable", password)
            }
            CredentialsSource::File(file) => out.field("file", &file.path),
            CredentialsSource::Fixed(credentials) => out.field("user", &credentials.user),
            CredentialsSource::Function(_) => &mut out,
        };
        out.finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_parse_password_or_user_and_password() {
        for (text, user, password) in [
            ("s3cret", None, "s3cret"),
            ("s3cret\n", None, "s3cret"),
            ("ada:s3cret \r\n\n", Some("ada"), "s3cret"),
            ("ada:with:colons", Some("ada"), "with:colons"),
            (" leading", None, " leading"),
            ("", None, ""),
        ] {
            let read = Credentials::parse(text, None);
            assert_eq!((read.user(), read.password()), (user, password), "{text:?}");
        }
    }

    #[test]
    fn credentials_debug_hides_password() {
        let fixed = Credentials::new("ada", "hush");
        let provider = CredentialsProvider::from(fixed.clone());
        for shown in [format!("{fixed:?}"), format!("{provider:?}")] {
            assert!(shown.contains("ada") && !shown.contains("hush"), "{shown}");
        }
    }

    #[tokio::test]
    async fn credentials_file_is_reread_and_missing_is_error() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("login");
        let provider = CredentialsProvider::file(&path);
        let error = provider.load().await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Authentication);
        assert!(error.to_string().contains("login"), "{error}");
        std::fs::write(&path, " \n").unwrap();
        let error = provider.load().await.unwrap_err();
        assert!(error.to_string().contains("is empty"), "{error}");
        std::fs::write(&path, "ada:one\n").unwrap();
        assert_eq!(provider.load().await.unwrap(), Credentials::new("ada", "one"));
        std::fs::write(&path, "two").unwrap();
        assert_eq!(provider.load().await.unwrap(), Credentials::password_only("two"));
    }

    #[cfg(target_os = "linux")]
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn blocked_credentials_file_holds_one_thread() {
        use std::{process::Command, time::Duration};

        use testkit::eventually;
        use tokio::time::timeout;

        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("login");
        assert!(Command::new("mkfifo").arg(&path).status().unwrap().success());
        let provider = CredentialsProvider::file(&path);
        for _ in 0..20 {
            let cloned = provider.clone();
            assert!(timeout(Duration::from_millis(10), cloned.load()).await.is_err());
        }
        let soon = Duration::from_secs(20);
        // The reader threads of other tests exit quickly.
        eventually("one thread is left", soon, async || threads_called("acemq-login") == 1).await;

        // Replace the FIFO and unblock its reader.
        let pipe = std::fs::OpenOptions::new().write(true).open(&path).unwrap();
        std::fs::remove_file(&path).unwrap();
        std::fs::write(&path, "ada:one").unwrap();
        drop(pipe);
        assert_eq!(provider.load().await.unwrap(), Credentials::new("ada", "one"));
        eventually("no thread is left", soon, async || threads_called("acemq-login") == 0).await;
    }

    #[cfg(target_os = "linux")]
    fn threads_called(name: &str) -> usize {
        let tasks = std::fs::read_dir("/proc/self/task").unwrap();
        // A thread may exit during the listing.
        let names =
            tasks.filter_map(|task| std::fs::read_to_string(task.ok()?.path().join("comm")).ok());
        names.filter(|found| found.trim_end() == name).count()
    }

    #[tokio::test]
    async fn missing_environment_variable_is_named() {
        // Cargo sets these.
        let provider = CredentialsProvider::environment("CARGO_PKG_NAME", "CARGO_PKG_LICENSE");
        assert_eq!(provider.load().await.unwrap(), Credentials::new("acemq", "Apache-2.0"));
        let provider = CredentialsProvider::environment_password("ACEMQ_TEST_NO_SUCH_VARIABLE");
        let error = provider.load().await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Authentication);
        assert!(error.to_string().contains("ACEMQ_TEST_NO_SUCH_VARIABLE"), "{error}");
    }

    #[tokio::test]
    async fn provider_function_errors_and_panics_map_to_kinds() {
        let failing = CredentialsProvider::function(|| async { Err("no vault".into()) });
        let error = failing.load().await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Connect);
        assert!(error.to_string().contains("no vault"), "{error}");

        let refused = CredentialsProvider::function(|| async {
            Err(Error::new(ErrorKind::Refused, "sealed").into())
        });
        assert_eq!(refused.load().await.unwrap_err().kind(), ErrorKind::Refused);

        let panicking = CredentialsProvider::function(|| async { panic!("hush") });
        let error = panicking.load().await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Connect);
        assert!(!error.to_string().contains("hush"), "{error}");

        let nul = CredentialsProvider::fixed(Credentials::new("ada", "hu\0sh"));
        assert_eq!(nul.load().await.unwrap_err().kind(), ErrorKind::Authentication);
    }
}
