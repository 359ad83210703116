//! The writes that require the checkpoint to have reached a floor.

use std::{num::NonZeroU64, ops::RangeInclusive};

use acemq::{
    ErrorKind,
    consume::TransactionClaim,
    streams::{CheckpointLoss, StreamCheckpointStore as _, TransactionalCheckpointStore as _},
};
use testkit::eventually;

use super::{
    Checkpoints, Database, database,
    ledger::{MOMENT, READER, SOON},
};

const FLOOR: NonZeroU64 = NonZeroU64::new(10).unwrap();

/// Commits the claim of an offset, and returns whether it was new.
async fn handle(
    store: &Checkpoints,
    floor: Option<NonZeroU64>,
    offset: u64,
) -> Result<bool, CheckpointLoss> {
    handle_all(store, floor, offset..=offset).await
}

async fn handle_all(
    store: &Checkpoints,
    floor: Option<NonZeroU64>,
    offsets: RangeInclusive<u64>,
) -> Result<bool, CheckpointLoss> {
    let claim = store.begin("s", READER, floor, offsets, MOMENT).await.unwrap()?;
    let TransactionClaim::Owned(transaction) = claim else { return Ok(false) };
    store.commit(transaction).await.unwrap();
    Ok(true)
}

async fn save(
    store: &Checkpoints,
    floor: Option<NonZeroU64>,
    next: u64,
) -> Result<(), CheckpointLoss> {
    match floor {
        Some(floor) => store.save_fenced("s", READER, floor, next).await.unwrap(),
        None => store.save("s", READER, next).await.map(Ok).unwrap(),
    }
}

#[database::test]
async fn fenced_writes_change_nothing_below_their_floor() {
    let database = Database::create().await;
    let store = database.checkpoints().await;
    let reset = async |stored: Option<u64>| {
        store.forget("s", READER).await.unwrap();
        if let Some(next) = stored {
            store.save("s", READER, next).await.unwrap();
        }
    };
    for (stored, claimed, after) in [
        (None, Err(CheckpointLoss::Missing), None),
        (Some(0), Err(CheckpointLoss::WentBack(0)), Some(0)),
        (Some(9), Err(CheckpointLoss::WentBack(9)), Some(9)),
        (Some(10), Ok(true), Some(13)),
        (Some(12), Ok(true), Some(13)),
        (Some(13), Ok(false), Some(13)),
        (Some(14), Ok(false), Some(14)),
    ] {
        reset(stored).await;
        assert_eq!(handle(&store, Some(FLOOR), 12).await, claimed, "{stored:?}");
        assert_eq!(store.load("s", READER).await.unwrap(), after);
        reset(stored).await;
        assert_eq!(save(&store, Some(FLOOR), 13).await, claimed.map(drop), "{stored:?}");
        assert_eq!(store.load("s", READER).await.unwrap(), after);
    }
}

#[database::test]
async fn range_is_claimed_only_if_its_first_offset_is_new() {
    let database = Database::create().await;
    let store = database.checkpoints().await;
    for (floor, stored, claimed, after) in [
        (None, None, Ok(true), Some(20)),
        (None, Some(12), Ok(true), Some(20)),
        (None, Some(13), Ok(false), Some(13)),
        (Some(FLOOR), None, Err(CheckpointLoss::Missing), None),
        (Some(FLOOR), Some(9), Err(CheckpointLoss::WentBack(9)), Some(9)),
        (Some(FLOOR), Some(12), Ok(true), Some(20)),
        (Some(FLOOR), Some(13), Ok(false), Some(13)),
        (Some(FLOOR), Some(21), Ok(false), Some(21)),
    ] {
        store.forget("s", READER).await.unwrap();
        if let Some(next) = stored {
            store.save("s", READER, next).await.unwrap();
        }
        assert_eq!(handle_all(&store, floor, 12..=19).await, claimed, "{floor:?} {stored:?}");
        assert_eq!(store.load("s", READER).await.unwrap(), after);
    }
    let reversed = store.begin("s", READER, None, RangeInclusive::new(30, 5), MOMENT).await;
    assert_eq!(reversed.unwrap_err().kind(), ErrorKind::Config);
}

#[database::server_test]
async fn fence_adds_no_round_trip() {
    let database = Database::create().await;
    database.checkpoints().await.save("s", READER, FLOOR.get()).await.unwrap();
    let (proxy, pool) = database.distant_pool().await;
    let (proxy, store) = (proxy.unwrap(), Checkpoints::new(pool.clone()));
    let mut total = 0;
    let mut round_trips = async || {
        eventually("the connection is back", SOON, async || pool.num_idle() == 1).await;
        proxy.requests() - std::mem::replace(&mut total, proxy.requests())
    };
    let mut costs = Vec::new();
    // The first two rounds prepare the statements.
    for (offset, floor) in [(20, None), (30, Some(FLOOR)), (40, None), (50, Some(FLOOR))] {
        let mut cost = Vec::new();
        for is_new in [true, false] {
            assert_eq!(handle(&store, floor, offset).await, Ok(is_new));
            cost.push(round_trips().await);
            save(&store, floor, offset + 5).await.unwrap();
            cost.push(round_trips().await);
        }
        costs.push(cost);
    }
    let (plain, fenced) = (&costs[2], &costs[3]);
    assert!(fenced.iter().zip(plain).all(|(fenced, plain)| fenced <= plain), "{costs:?}");
}
