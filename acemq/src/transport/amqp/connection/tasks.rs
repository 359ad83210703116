//! Runs the driver in a task, with a watchdog thread as backup.
//!
//! I/O runs on the application's runtime, which saves two thread switches per round trip. One
//! blocking handler can stall that runtime, however many workers it has. The watchdog therefore
//! sends the heartbeats, and does the I/O whenever the task has not run since its last check.

use std::{
    future::poll_fn,
    io,
    sync::{Arc, MutexGuard},
    task::Poll,
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use super::{
    driver::{CLOSED, Driver},
    handle::Connection,
    socket::Socket,
};
use crate::{
    transport::{LinkState, stall::timeout},
    util::sync::Mutex,
};

/// The watchdog's check interval on an active connection. It backs off on an idle one.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(3600);

#[derive(Clone)]
pub(crate) struct DriverHandle {
    /// `None` once the socket is closed.
    driver: Arc<Mutex<Option<Driver>>>,
    pub(super) connection: Arc<Connection>,
}

impl DriverHandle {
    /// Drives `socket` until the connection ends. A zero `heartbeat` disables heartbeats.
    pub(crate) fn spawn(
        socket: Box<dyn Socket>,
        connection: &Arc<Connection>,
        heartbeat: Duration,
    ) -> io::Result<Self> {
        let driver = Arc::new(Mutex::new(Some(Driver::new(socket, Arc::clone(connection)))));
        let handle = Self { driver, connection: Arc::clone(connection) };
        let watched = handle.clone();
        let watchdog = thread::Builder::new()
            .name("acemq-watchdog".to_owned())
            .spawn(move || watched.watch(heartbeat / 2))?;
        connection.spawn(Task { handle: handle.clone(), watchdog: Some(watchdog) }.run());
        Ok(handle)
    }

    /// Closes the connection gracefully, then waits for its tasks and the watchdog.
    pub(crate) async fn close(&self) {
        let mut state = self.connection.state.subscribe();
        // The broker does not read from a blocked connection, so it would never reply.
        if *state.borrow() == LinkState::Open {
            self.send(Driver::close);
            let closed = async { state.wait_for(|state| *state != LinkState::Open).await.is_ok() };
            let _ = timeout(self.connection.step_timeout, closed).await;
        }
        self.connection.end(CLOSED);
        self.connection.join_tasks().await;
    }

    /// Replaces the connection's token. A broker that refuses it closes the connection.
    pub(super) fn update_secret(&self, secret: &str) {
        self.send(|driver| driver.update_secret(secret));
    }

    fn send(&self, encode: impl FnOnce(&mut Driver)) {
        if let Some(driver) = &mut *self.lock() {
            encode(driver);
        }
        self.connection.registry.wake_driver();
    }

    fn watch(&self, tick: Duration) {
        let tick = if tick.is_zero() { Duration::MAX } else { tick };
        let mut interval = CHECK_INTERVAL;
        let mut last_tick = Instant::now();
        while !self.connection.has_ended() {
            thread::park_timeout(interval.min(tick.saturating_sub(last_tick.elapsed())));
            let mut active = self.connection.registry.take_activity();
            // If new frames have just unparked this thread, the task has had no time to run yet.
            let just_unparked = active && interval > CHECK_INTERVAL;
            let Some(driver) = &mut *self.lock() else { return };
            if !std::mem::take(&mut driver.polled) && !just_unparked {
                active |= driver.take_over();
            }
            if last_tick.elapsed() >= tick {
                last_tick = Instant::now();
                driver.heartbeat_tick();
            }
            interval = if active { CHECK_INTERVAL } else { MAX_CHECK_INTERVAL.min(interval * 4) };
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Driver>> {
        self.driver.lock()
    }
}

/// Cleans up on drop, which also covers a panic and runtime shutdown.
struct Task {
    handle: DriverHandle,
    watchdog: Option<JoinHandle<()>>,
}

impl Task {
    async fn run(self) {
        poll_fn(|context| match &mut *self.handle.lock() {
            Some(driver) => driver.poll(context),
            None => Poll::Ready(()),
        })
        .await;
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.handle.connection.end("the connection was dropped");
        if let Some(driver) = self.handle.lock().take() {
            driver.shut_down();
        }
        if let Some(watchdog) = self.watchdog.take() {
            // The join is brief: without a driver the thread exits as soon as it wakes.
            watchdog.thread().unpark();
            let _ = watchdog.join();
        }
    }
}
