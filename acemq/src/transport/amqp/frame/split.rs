//! Splits a byte stream into frames.

use super::{BODY, END, FRAME_LIMIT, HEADER, HEARTBEAT, MESSAGE_LIMIT, METHOD, OVERHEAD};

/// A frame has an unknown type, is too long, or lacks its end marker.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Malformed;

#[derive(Clone, Copy)]
pub(crate) struct Frame<'a> {
    pub(crate) kind: u8,
    pub(crate) channel: u16,
    pub(crate) payload: &'a [u8],
}

impl<'a> Frame<'a> {
    /// Parses exactly [`length`] bytes.
    pub(crate) fn parse(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let [kind, high, low, _, _, _, _, payload @ .., END] = bytes else { return Err(Malformed) };
        Ok(Self { kind: *kind, channel: u16::from_be_bytes([*high, *low]), payload })
    }
}

/// Returns the length of the frame that `bytes` starts with, or the minimum length while its
/// prefix is incomplete.
pub(crate) fn length(bytes: &[u8]) -> Result<usize, Malformed> {
    let [kind, _, _, a, b, c, d, ..] = *bytes else { return Ok(OVERHEAD) };
    let length = (u32::from_be_bytes([a, b, c, d]) as usize).saturating_add(OVERHEAD);
    let limit = match kind {
        METHOD | BODY | HEARTBEAT => FRAME_LIMIT as usize,
        // RabbitMQ never splits a content header, and other protocols can publish large ones.
        HEADER => MESSAGE_LIMIT,
        _ => return Err(Malformed),
    };
    if length <= limit { Ok(length) } else { Err(Malformed) }
}

#[derive(Default)]
pub(crate) struct Splitter {
    /// The start of a frame that spans reads. Other frames are not copied.
    partial: Vec<u8>,
}

impl Splitter {
    /// Calls `on_frame` for each frame that `bytes` completes.
    pub(crate) fn feed(
        &mut self,
        mut bytes: &[u8],
        mut on_frame: impl FnMut(Frame<'_>),
    ) -> Result<(), Malformed> {
        while !bytes.is_empty() {
            if self.partial.is_empty()
                && let Some(frame) = bytes.split_off(..length(bytes)?)
            {
                on_frame(Frame::parse(frame)?);
                continue;
            }
            let missing = length(&self.partial)? - self.partial.len();
            let (part, rest) = bytes.split_at(missing.min(bytes.len()));
            self.partial.extend_from_slice(part);
            bytes = rest;
            if self.partial.len() == length(&self.partial)? {
                on_frame(Frame::parse(&self.partial)?);
                self.partial.clear();
                self.partial.shrink_to(FRAME_LIMIT as usize);
            }
        }
        Ok(())
    }
}
