//! Owns the socket: writes what channels have encoded and routes incoming frames to them.

#[cfg(test)]
mod tests;

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use arrayvec::ArrayVec;
use bytes::BytesMut;
use tokio::{
    io::{AsyncRead as _, AsyncWrite as _, ReadBuf},
    time::{Instant, Sleep, sleep_until},
};

use super::{handle::Connection, socket::Socket};
use crate::transport::{
    LinkState,
    amqp::frame::{
        METHOD, NOT_AMQP,
        buffer::WriteBuffer,
        control::{self, Control},
        decode,
        split::{Frame, Splitter},
    },
};

const READ_SIZE: usize = 64 * 1024;
/// The most pieces of the write buffer in one system call.
const MAX_SLICES: usize = 64;
/// Limits a takeover, which tokio's cooperative budget does not interrupt.
const TAKEOVER_ROUNDS: usize = 128;
/// Two heartbeat timeouts, in ticks of half a timeout.
const MAX_SILENT_TICKS: u8 = 4;

/// The least time between two writes of deferred acks.
const ACK_INTERVAL: Duration = Duration::from_millis(1);

pub(super) const CLOSED: &str = "closed by the client";

pub(super) struct Driver {
    socket: Box<dyn Socket>,
    connection: Arc<Connection>,
    /// Bytes to write. Always ends at a frame boundary.
    out: WriteBuffer,
    flushed: bool,
    write_error: Option<io::Error>,
    /// Whether `connection.close` was queued. No method may follow it.
    closing: bool,
    read_buffer: Vec<u8>,
    splitter: Splitter,
    /// Runs while deferred acks have to wait.
    ack_timer: Option<Pin<Box<Sleep>>>,
    /// Heartbeat ticks since the last byte was read.
    silent_ticks: u8,
    /// Set by the task and cleared by the watchdog.
    pub(super) polled: bool,
}

impl Driver {
    pub(super) fn new(socket: Box<dyn Socket>, connection: Arc<Connection>) -> Self {
        Self {
            socket,
            connection,
            out: WriteBuffer::default(),
            flushed: true,
            write_error: None,
            closing: false,
            read_buffer: vec![0; READ_SIZE],
            splitter: Splitter::default(),
            ack_timer: None,
            silent_ticks: 0,
            polled: false,
        }
    }

    /// Does I/O on the runtime. Ready once the connection has ended.
    pub(super) fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.polled = true;
        self.connection.registry.register_waker(context);
        self.pace_acks(context);
        while self.transfer(context) {}
        if self.connection.has_ended() { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Does I/O without the runtime. Returns whether there was any.
    pub(super) fn take_over(&mut self) -> bool {
        let context = &mut Context::from_waker(Waker::noop());
        self.connection.registry.announce_deferred();
        self.socket.bypass_reactor(true);
        let rounds = (0..TAKEOVER_ROUNDS).take_while(|_| self.transfer(context)).count();
        self.socket.bypass_reactor(false);
        if rounds > 0 || !self.out.is_empty() {
            // The task resumes unfinished I/O. On a multi-threaded runtime this also unparks a
            // worker, which then replaces the blocked one at polling sockets and timers.
            self.connection.registry.wake_driver();
        }
        rounds > 0
    }

    /// Sends a heartbeat and checks for the broker's. Counting ticks instead of elapsed time
    /// avoids a false alarm after the process was suspended.
    pub(super) fn heartbeat_tick(&mut self) {
        if self.out.is_empty() {
            control::heartbeat(&mut self.out.tail);
        }
        self.take_over();
        if self.silent_ticks == MAX_SILENT_TICKS {
            return self.connection.end("no heartbeat from the broker for two intervals");
        }
        self.silent_ticks += 1;
    }

    /// Queues `connection.close` behind all pending frames, which may include acks.
    pub(super) fn close(&mut self) {
        if !std::mem::replace(&mut self.closing, true) {
            self.connection.registry.announce_deferred();
            self.connection.registry.take_outgoing(&mut self.out);
            control::close(&mut self.out.tail);
        }
    }

    pub(super) fn update_secret(&mut self, secret: &str) {
        if !self.closing {
            control::update_secret(&mut self.out.tail, secret);
        }
    }

    /// Closes the socket. A pending `close-ok` and TLS's `close_notify` are sent if that is
    /// possible without waiting.
    pub(super) fn shut_down(mut self) {
        let context = &mut Context::from_waker(Waker::noop());
        self.socket.bypass_reactor(true);
        if self.write(context).is_ok() {
            let _ = Pin::new(&mut self.socket).poll_shutdown(context);
        }
    }

    /// Releases deferred acks at most once per [`ACK_INTERVAL`]. After a pause, none waits.
    fn pace_acks(&mut self, context: &mut Context<'_>) {
        while self.ack_timer.as_mut().is_none_or(|timer| timer.as_mut().poll(context).is_ready())
            && self.connection.registry.announce_deferred()
        {
            let deadline = Instant::now() + ACK_INTERVAL;
            match &mut self.ack_timer {
                Some(timer) => timer.as_mut().reset(deadline),
                None => self.ack_timer = Some(Box::pin(sleep_until(deadline))),
            }
        }
    }

    /// Writes, then reads once. Returns whether another round may make progress.
    fn transfer(&mut self, context: &mut Context<'_>) -> bool {
        if self.connection.has_ended() {
            return false;
        }
        let wrote = self.write_error.is_none()
            && self.write(context).unwrap_or_else(|error| {
                // Drain the socket first: it may hold confirms and the reason for closing.
                self.socket.bypass_reactor(true);
                self.write_error = Some(error);
                false
            });
        match (&self.read(context), &self.write_error) {
            (Ok(true), _) => true,
            (Ok(false), None) => wrote,
            (_, Some(error)) | (Err(error), None) => {
                self.connection.end(&error.to_string());
                false
            }
        }
    }

    fn write(&mut self, context: &mut Context<'_>) -> io::Result<bool> {
        let mut wrote = false;
        loop {
            if self.out.is_empty() && !self.closing {
                // Releases the allocation, so that the channel it came from can reuse it.
                self.out.tail = BytesMut::new();
                self.connection.registry.take_outgoing(&mut self.out);
            }
            if self.out.is_empty() {
                break;
            }
            let socket = Pin::new(&mut self.socket);
            let written = match self.out.contiguous() {
                Some(bytes) => socket.poll_write(context, bytes),
                None => {
                    let slices: ArrayVec<IoSlice<'_>, MAX_SLICES> =
                        self.out.slices().take(MAX_SLICES).collect();
                    socket.poll_write_vectored(context, &slices)
                }
            };
            match written? {
                Poll::Ready(0) => return Err(io::ErrorKind::WriteZero.into()),
                Poll::Ready(written) => self.out.advance(written),
                Poll::Pending => return Ok(wrote),
            }
            (wrote, self.flushed) = (true, false);
        }
        if !self.flushed {
            self.flushed = Pin::new(&mut self.socket).poll_flush(context)?.is_ready();
        }
        Ok(wrote)
    }

    fn read(&mut self, context: &mut Context<'_>) -> io::Result<bool> {
        let mut buffer = ReadBuf::new(&mut self.read_buffer);
        if Pin::new(&mut self.socket).poll_read(context, &mut buffer)?.is_pending() {
            return Ok(false);
        }
        if buffer.filled().is_empty() {
            return Err(io::Error::other("the peer closed the connection"));
        }
        self.silent_ticks = 0;
        self.splitter
            .feed(buffer.filled(), |frame| route(frame, &self.connection, &mut self.out.tail))
            .map_err(|_| io::Error::other(NOT_AMQP))?;
        Ok(true)
    }
}

fn route(frame: Frame<'_>, connection: &Connection, out: &mut BytesMut) {
    if frame.channel == 0 {
        on_control(frame, connection, out);
    } else if frame.kind == METHOD && decode::reports_expired_token(frame.payload) {
        // Before 4.2.6 RabbitMQ keeps such a connection open and refuses every operation.
        connection.end("the OAuth 2 token has expired");
    } else if frame.kind == METHOD && decode::is_channel_open_ok(frame.payload) {
        connection.registry.mark_open(frame.channel);
    } else if let Some(channel) = connection.registry.get(frame.channel) {
        channel.incoming(frame.kind, frame.payload);
    }
}

fn on_control(frame: Frame<'_>, connection: &Connection, out: &mut BytesMut) {
    match control::read(frame) {
        Some(Control::Heartbeat | Control::UpdateSecretOk) => {}
        Some(Control::Blocked(reason)) => connection.set_state(LinkState::blocked(reason)),
        Some(Control::Unblocked) => connection.set_state(LinkState::Open),
        Some(Control::Close { code, text }) => {
            control::close_ok(out);
            connection.closed_by_broker(code, &text);
        }
        Some(Control::CloseOk) => connection.end(CLOSED),
        _ => connection.end(NOT_AMQP),
    }
}
