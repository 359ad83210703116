//! Renews an expiring OAuth 2 token with `connection.update-secret`.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use tokio::time::{sleep, timeout};

use super::tasks::DriverHandle;
use crate::{
    error::Result,
    security::{Credentials, CredentialsProvider},
    transport::amqp::error,
};

const MIN_DELAY: Duration = Duration::from_secs(1);
/// The longest delay between attempts once the token has expired.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);

/// Returns the `exp` claim if `password` is a JWT. Verifying it is up to the broker.
pub(crate) fn expiry(password: &str) -> Option<SystemTime> {
    let [_, claims, _] = password.split('.').collect::<Vec<_>>()[..] else { return None };
    let claims = URL_SAFE_NO_PAD.decode(claims.trim_end_matches('=')).ok()?;
    let claims: serde_json::Value = serde_json::from_slice(&claims).ok()?;
    UNIX_EPOCH.checked_add(Duration::try_from_secs_f64(claims.get("exp")?.as_f64()?).ok()?)
}

pub(crate) async fn load(provider: &CredentialsProvider, bound: Duration) -> Result<Credentials> {
    timeout(bound, provider.load())
        .await
        .map_err(|_| error::timed_out("load credentials", bound))?
}

/// Calls `provider` whenever half of the token's remaining lifetime has passed, until the
/// connection ends.
pub(crate) async fn renew(
    driver: DriverHandle,
    provider: CredentialsProvider,
    mut expires: SystemTime,
) {
    let renewing = async {
        loop {
            let delay = match expires.duration_since(SystemTime::now()) {
                Ok(remaining) => remaining / 2,
                Err(overdue) => overdue.duration().min(MAX_RETRY_DELAY),
            };
            sleep(delay.max(MIN_DELAY)).await;
            match load(&provider, driver.connection.step_timeout).await {
                Ok(credentials) => match expiry(credentials.password()) {
                    Some(later) if later > expires => {
                        driver.update_secret(credentials.password());
                        expires = later;
                    }
                    _ if expires > SystemTime::now() => {}
                    _ => tracing::warn!(
                        "the OAuth 2 token has expired and the provider has no newer one"
                    ),
                },
                Err(error) => tracing::warn!(%error, "failed to renew the OAuth 2 token; retrying"),
            }
        }
    };
    tokio::select! {
        () = renewing => {}
        _ = driver.connection.ended() => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_expiry_requires_valid_jwt_exp_claim() {
        let of = |claims: &str| expiry(&format!("e30.{}.c2ln", URL_SAFE_NO_PAD.encode(claims)));
        assert_eq!(of(r#"{"exp":60}"#), Some(UNIX_EPOCH + Duration::from_secs(60)));
        for claims in ["", "{}", r#"{"exp":-1}"#, r#"{"exp":1e300}"#, r#"{"exp":"60"}"#] {
            assert_eq!(of(claims), None, "{claims}");
        }
        assert_eq!(expiry("an.ordinary.password"), None);
    }
}
