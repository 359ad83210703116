// Follows a rotated database password without a restart.
//
// The pool gets new options only when the URL has changed, because each call of
// `set_connect_options` resets acemq's count of the connections in use.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use sqlx::{PgPool, postgres::PgConnectOptions};

/// Open the pool with these options too, because a reload replaces all of them.
fn connect_options(url: &str) -> sqlx::Result<PgConnectOptions> {
    Ok(url.parse::<PgConnectOptions>()?.application_name("shop"))
}

/// `url` is the one with which the pool has connected.
async fn follow_secret(pool: PgPool, mut url: String, file: PathBuf) {
    while !pool.is_closed() {
        if let Err(error) = reload(&pool, &mut url, &file) {
            eprintln!("cannot reload {}: {error}", file.display());
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

fn reload(pool: &PgPool, url: &mut String, file: &Path) -> anyhow::Result<()> {
    let latest = std::fs::read_to_string(file)?.trim().to_owned();
    if latest != *url {
        pool.set_connect_options(connect_options(&latest)?);
        *url = latest;
    }
    Ok(())
}
