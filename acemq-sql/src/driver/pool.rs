//! Another client's pool, with the state that all stores on it share.

use std::{
    any::TypeId,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;

use crate::{connection::pool_state::PoolState, database::driver::Driver};

/// The state of each pool in use. A [`DriverPool`] keeps its pool alive, so a live id is never reused.
static POOLS: Mutex<Vec<(PoolId, Weak<PoolState>)>> = Mutex::new(Vec::new());

type PoolId = (TypeId, usize);

#[derive(Clone)]
pub(super) struct DriverPool<D> {
    /// First, so that it is dropped before the pool.
    pub(super) state: Arc<PoolState>,
    pub(super) driver: D,
}

impl<D: Driver> DriverPool<D> {
    pub(super) fn new(driver: D) -> Self {
        let id = (TypeId::of::<D>(), driver.pool_id());
        let size = driver.pool_size();
        let mut pools = POOLS.lock();
        pools.retain(|(_, state)| state.strong_count() > 0);
        let known =
            pools.iter().filter(|(known, _)| *known == id).find_map(|entry| entry.1.upgrade());
        let state = known.unwrap_or_else(|| {
            let state = Arc::new(PoolState::new(size));
            pools.push((id, Arc::downgrade(&state)));
            state
        });
        Self { state, driver }
    }
}
