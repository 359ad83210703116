//! One socket for lapin and for channels of our own.
//!
//! lapin's way of carrying messages is dear (measured: with it `send_all` took 1.9 times the processor
//! time of lapin alone, past it 0.7 to 0.8 times), does not tell which publish a return belongs to,
//! reads headers by recursion until its stack ends, and has no use any more for the number of a channel
//! that the broker has closed. So all channels are ours (`publish`, `consume`, `asking`), and lapin
//! speaks for the connection only, over a pipe. Both directions are cut at the frames' ends only.

pub(super) mod incoming;
mod tap;
#[cfg(test)]
mod tests;

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::{Duration, Instant},
};

use bytes::{Buf as _, BytesMut};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, DuplexStream, ReadBuf},
    time::timeout,
};

use self::incoming::{HEAD, Incoming, frame_length};
pub(super) use self::tap::{OwnChannel, Tap, hand_over};
use super::{encode, wire::Line};

/// What the pipe to lapin holds, and how much waits for it here at most.
pub(super) const BUFFER: usize = 256 * 1024;
/// How much is read at once.
const READ: usize = 64 * 1024;

/// How often lapin, which watches over the heartbeats, hears that the broker is alive when all it
/// sends is for us.
const SIGN_OF_LIFE: Duration = Duration::from_secs(1);
const HEARTBEAT: [u8; 8] = [8, 0, 0, 0, 0, 0, 0, 0xCE];
/// What lapin sends before its first frame.
const PROTOCOL_HEADER: usize = 8;
/// How long the last words may take.
const PARTING: Duration = Duration::from_millis(200);

pub(super) const NOT_AMQP: &str = "the broker sent data that is not AMQP 0-9-1";

/// Carries bytes until either side has ended; tells the line of an error.
pub(super) async fn run<S>(socket: S, lapin: DuplexStream, tap: Arc<Tap>, line: Line)
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut switch = Switch {
        socket,
        lapin,
        tap,
        from_lapin: BytesMut::new(),
        greeted: false,
        lapin_ended: false,
        to_socket: BytesMut::new(),
        flushed: true,
        broken: None,
        read: vec![0; READ],
        incoming: Incoming::default(),
        to_lapin: BytesMut::new(),
        answers: BytesMut::new(),
        socket_ended: false,
        sign_of_life: Instant::now(),
        ended: false,
    };
    let ended = std::future::poll_fn(|context| switch.poll(context)).await;
    switch.ended = true;
    // After this lapin finds the pipe closed, and the broker the socket.
    match ended {
        // A broker that does not take them gets none.
        Ok(()) => drop(timeout(PARTING, switch.part()).await),
        Err(error) => line.fail(error),
    }
}

struct Switch<S> {
    socket: S,
    lapin: DuplexStream,
    tap: Arc<Tap>,
    from_lapin: BytesMut,
    greeted: bool,
    lapin_ended: bool,
    /// Whole frames.
    to_socket: BytesMut,
    flushed: bool,
    /// Why nothing more can be written.
    broken: Option<io::Error>,
    read: Vec<u8>,
    incoming: Incoming,
    to_lapin: BytesMut,
    /// Frames of our own for lapin.
    answers: BytesMut,
    socket_ended: bool,
    sign_of_life: Instant,
    ended: bool,
}

impl<S> Drop for Switch<S> {
    /// With the link or with the runtime: there may be nobody left who would tell the channels.
    fn drop(&mut self) {
        if !self.ended {
            self.tap.end("the connection was dropped");
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Switch<S> {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.tap.wakes(context);
        loop {
            let taken = self.take_from_lapin(context)?;
            let written = self.write_unless_broken(context);
            let read = self.read(context)?;
            let given = self.give_to_lapin(context).unwrap_or_else(|_| {
                // lapin is gone, in the midst of this: the broker is told so as ever.
                self.lapin_ended = true;
                self.to_lapin.clear();
                self.answers.clear();
                true
            });
            let moved = taken | written | read | given;
            let done =
                (self.lapin_ended && !moved) || (self.socket_ended && self.to_lapin.is_empty());
            if done || !moved {
                return match self.broken.take() {
                    Some(error) => Poll::Ready(Err(error)),
                    None if done => Poll::Ready(Ok(())),
                    None => Poll::Pending,
                };
            }
        }
    }

    /// A peer that takes nothing more may have said why before, and confirmed what it took: that is
    /// read first.
    fn write_unless_broken(&mut self, context: &mut Context<'_>) -> bool {
        if self.broken.is_some() {
            return false;
        }
        self.write(context).unwrap_or_else(|error| {
            self.broken = Some(error);
            true
        })
    }

    fn take_from_lapin(&mut self, context: &mut Context<'_>) -> io::Result<bool> {
        if self.lapin_ended {
            return Ok(false);
        }
        let mut buffer = ReadBuf::new(&mut self.read);
        let Poll::Ready(read) = Pin::new(&mut self.lapin).poll_read(context, &mut buffer) else {
            return Ok(false);
        };
        read?;
        self.lapin_ended = buffer.filled().is_empty();
        self.from_lapin.extend_from_slice(buffer.filled());
        while let Some(length) = self.frame_from_lapin() {
            let frame = self.from_lapin.split_to(length);
            if encode::closes_connection(&frame) {
                // After it the broker takes nothing more, and there may be acknowledgements among it.
                self.tap.take_outgoing(&mut self.to_socket);
            }
            self.to_socket.unsplit(frame);
        }
        Ok(true)
    }

    /// The length of the next thing that lapin has written, if it is whole.
    fn frame_from_lapin(&mut self) -> Option<usize> {
        let length = match self.greeted {
            false => PROTOCOL_HEADER,
            true => frame_length(self.from_lapin.get(..HEAD)?),
        };
        let is_whole = self.from_lapin.len() >= length;
        self.greeted |= is_whole;
        is_whole.then_some(length)
    }

    /// Writes what is left, and says farewell, which in TLS is a message of its own.
    async fn part(&mut self) -> io::Result<()> {
        self.socket.write_all(&self.to_socket).await?;
        self.socket.shutdown().await
    }

    fn write(&mut self, context: &mut Context<'_>) -> io::Result<bool> {
        let mut moved = false;
        loop {
            if self.to_socket.is_empty() {
                // Lets go of the buffer, so that the channel it came from fills it again.
                self.to_socket = BytesMut::new();
                self.tap.take_outgoing(&mut self.to_socket);
            }
            if self.to_socket.is_empty() {
                break;
            }
            match Pin::new(&mut self.socket).poll_write(context, &self.to_socket)? {
                Poll::Ready(0) => return Err(io::ErrorKind::WriteZero.into()),
                Poll::Ready(written) => self.to_socket.advance(written),
                Poll::Pending => return Ok(moved),
            }
            (moved, self.flushed) = (true, false);
        }
        if !self.flushed {
            self.flushed = Pin::new(&mut self.socket).poll_flush(context)?.is_ready();
        }
        Ok(moved)
    }

    fn read(&mut self, context: &mut Context<'_>) -> io::Result<bool> {
        if self.socket_ended || self.to_lapin.len() >= BUFFER {
            return Ok(false);
        }
        let mut buffer = ReadBuf::new(&mut self.read);
        let Poll::Ready(read) = Pin::new(&mut self.socket).poll_read(context, &mut buffer) else {
            return Ok(false);
        };
        read?;
        let read = buffer.filled().len();
        if read == 0 {
            self.socket_ended = true;
            self.incoming.give_up(&mut self.to_lapin);
        }
        let heard = self.incoming.pass(&self.read[..read], &self.tap, &mut self.to_lapin)?;
        if heard && self.sign_of_life.elapsed() >= SIGN_OF_LIFE {
            self.sign_of_life = Instant::now();
            self.answers.extend_from_slice(&HEARTBEAT);
        }
        Ok(true)
    }

    fn give_to_lapin(&mut self, context: &mut Context<'_>) -> io::Result<bool> {
        let mut moved = false;
        if self.incoming.is_between_frames_of_lapin() {
            self.to_lapin.unsplit(self.answers.split());
        }
        while !self.to_lapin.is_empty() {
            match Pin::new(&mut self.lapin).poll_write(context, &self.to_lapin)? {
                Poll::Ready(written) => self.to_lapin.advance(written),
                Poll::Pending => break,
            }
            moved = true;
        }
        Ok(moved)
    }
}
