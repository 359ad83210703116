//! The cases of an inbox with leases.

use std::time::Duration;

use futures_util::future::try_join_all;

use super::case::{Checked, HOUR, MOMENT, expect, racing, run, similar_keys, unique, until};
use crate::{
    error::Result,
    idempotency::{Claim, IdempotencyStore, Lease, TypedKey},
};

/// Tests an [`IdempotencyStore`]: claims, similar keys, types, races, expiry, fencing and purging.
///
/// `store` returns a store with that lease and retention, always on the same table.
///
/// # Errors
/// Names the case that failed. One that hangs fails after 90 seconds.
///
/// # Cancellation
/// The future may be dropped at any time.
pub async fn idempotency<S: IdempotencyStore>(store: impl Fn(Duration) -> S) -> Result<()> {
    let lasting = store(HOUR);
    let brief = store(MOMENT);
    run("claims", claims(&lasting)).await?;
    run("similar keys", keys(&lasting)).await?;
    run("another type with a known id", types(&lasting)).await?;
    run("racing claims", races(&lasting, &brief)).await?;
    run("a lost lease", lost_lease(&lasting, &brief)).await?;
    run("retention", retention(&lasting, &brief)).await
}

async fn own(store: &impl IdempotencyStore, key: &str) -> Checked<Lease> {
    match store.try_claim(key).await? {
        Claim::Owned(lease) => Ok(lease),
        other => Err(format!("the free key {key:?} is {other:?}").into()),
    }
}

/// Waits until everything that `brief` has written so far has expired, by the store's clock.
async fn outlast(brief: &impl IdempotencyStore) -> Checked {
    let key = unique();
    brief.confirm(&own(brief, &key).await?).await?;
    until(async || Ok(!brief.is_confirmed(&key).await?)).await
}

async fn claims(store: &impl IdempotencyStore) -> Checked {
    store.check().await?;
    expect("the lease", store.lease(), Some(HOUR))?;
    let key = &unique();
    expect("a new key is claimed", store.claim(key).await?, true)?;
    store.release(&Lease::new(key, "")).await?;

    let lease = own(store, key).await?;
    expect("a claimed key", store.try_claim(key).await?, Claim::InProgress)?;
    expect("a claimed key is confirmed", store.is_confirmed(key).await?, false)?;
    store.release(&lease).await?;

    let lease = own(store, key).await?;
    expect("a held lease is renewed", store.renew(&lease).await?, true)?;
    store.confirm(&lease).await?;
    store.confirm(&lease).await?;
    store.release(&lease).await?;
    expect("a confirmed key is confirmed", store.is_confirmed(key).await?, true)?;
    expect("a confirmed key", store.try_claim(key).await?, Claim::AlreadyConfirmed)
}

async fn keys(store: &impl IdempotencyStore) -> Checked {
    for key in similar_keys() {
        store.confirm(&own(store, &key).await?).await?;
        expect(&key, store.try_claim(&key).await?, Claim::AlreadyConfirmed)?;
    }
    Ok(())
}

async fn types(store: &impl IdempotencyStore) -> Checked {
    let key = unique();
    let [placed, paid] = ["Order's placed", "paid"].map(|name| TypedKey::new(key.clone(), name));
    let Ok(Claim::Owned(lease)) = store.try_claim_typed(&placed).await? else {
        return Err("a new key is not free".into());
    };
    store.confirm(&lease).await?;
    expect("a duplicate", store.try_claim_typed(&placed).await?, Ok(Claim::AlreadyConfirmed))?;
    expect(
        "`try_claim_typed` finds a collision",
        store.try_claim_typed(&paid).await?.is_err(),
        true,
    )
}

async fn races<S: IdempotencyStore>(store: &S, brief: &S) -> Checked {
    let keys: Vec<_> = (0..10).map(|_| unique()).collect();
    for key in &keys[..5] {
        own(brief, key).await?;
    }
    outlast(brief).await?;
    for key in &keys {
        let claims = try_join_all((0..4).map(|_| racing(|| store.try_claim(key)))).await?;
        expect("a loser sees a duplicate", claims.contains(&Claim::AlreadyConfirmed), false)?;
        let owners = claims.iter().filter(|claim| matches!(claim, Claim::Owned(_))).count();
        // All racers may have given way, which leaves the key free.
        expect("owners of one key", owners + usize::from(store.claim(key).await?), 1)?;
    }
    Ok(())
}

async fn lost_lease<S: IdempotencyStore>(store: &S, brief: &S) -> Checked {
    let key = &unique();
    let lost = own(brief, key).await?;
    outlast(brief).await?;
    let held = own(store, key).await?;
    store.release(&lost).await?;
    expect("a lost lease is renewed", store.renew(&lost).await?, false)?;
    expect("after a late release", store.try_claim(key).await?, Claim::InProgress)?;
    store.confirm(&lost).await?;
    store.release(&held).await?;
    expect("after a late confirmation", store.try_claim(key).await?, Claim::AlreadyConfirmed)
}

async fn retention<S: IdempotencyStore>(store: &S, brief: &S) -> Checked {
    let [kept, forgotten, purged] = &[unique(), unique(), unique()];
    store.confirm(&own(store, kept).await?).await?;
    brief.confirm(&own(brief, forgotten).await?).await?;
    let slow = own(brief, purged).await?;
    outlast(brief).await?;
    own(store, forgotten).await?;

    let before = store.size().await?;
    let deleted = store.purge_expired().await?;
    expect("keys that are purged or left", deleted + store.size().await?, before)?;
    expect("a retained key survives a purge", store.is_confirmed(kept).await?, true)?;
    expect("a claim after a purge", store.try_claim(forgotten).await?, Claim::InProgress)?;
    store.confirm(&slow).await?;
    expect("a purged claim is confirmed", store.is_confirmed(purged).await?, true)
}
