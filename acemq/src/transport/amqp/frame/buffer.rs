//! Encoded frames that wait for the socket.

use std::{collections::VecDeque, io::IoSlice};

use bytes::{Buf as _, Bytes, BytesMut};

/// Larger allocations are freed after use.
const MAX_REUSED: usize = 1024 * 1024;

/// A byte queue that can refer to large bodies instead of copying them.
#[derive(Debug, Default)]
pub(crate) struct WriteBuffer {
    /// Precede `tail`. None is empty.
    chunks: VecDeque<Bytes>,
    /// Where frames are encoded.
    pub(crate) tail: BytesMut,
}

impl WriteBuffer {
    pub(crate) fn is_empty(&self) -> bool {
        self.chunks.is_empty() && self.tail.is_empty()
    }

    pub(crate) fn clear(&mut self) {
        self.chunks.clear();
        self.tail.clear();
    }

    /// Appends `bytes` by reference.
    pub(crate) fn share(&mut self, bytes: Bytes) {
        let chunks = [self.tail.split().freeze(), bytes];
        self.chunks.extend(chunks.into_iter().filter(|chunk| !chunk.is_empty()));
    }

    /// Moves everything from `other` to the end.
    pub(crate) fn append(&mut self, other: &mut Self) {
        while let Some(chunk) = other.chunks.pop_front() {
            self.share(chunk);
        }
        self.append_frames(&mut other.tail);
    }

    /// Moves `frames` to the end, without copying if the buffer is empty.
    pub(crate) fn append_frames(&mut self, frames: &mut BytesMut) {
        let taken = frames.split();
        if taken.len() > MAX_REUSED {
            *frames = BytesMut::new();
        }
        self.tail.unsplit(taken);
    }

    /// All bytes, if they are in one piece.
    pub(crate) fn contiguous(&self) -> Option<&[u8]> {
        self.chunks.is_empty().then_some(&self.tail)
    }

    /// All bytes, in order.
    pub(crate) fn slices(&self) -> impl Iterator<Item = IoSlice<'_>> {
        self.chunks.iter().map(|chunk| &chunk[..]).chain([&self.tail[..]]).map(IoSlice::new)
    }

    /// Drops the first `written` bytes.
    pub(crate) fn advance(&mut self, mut written: usize) {
        while let Some(chunk) = self.chunks.front_mut() {
            if written < chunk.len() {
                return chunk.advance(written);
            }
            written -= chunk.len();
            self.chunks.pop_front();
        }
        self.tail.advance(written);
    }

    #[cfg(any(test, fuzzing))]
    pub(crate) fn to_vec(&self) -> Vec<u8> {
        self.slices().flat_map(|slice| slice.to_vec()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_buffer_reuses_small_and_frees_large() {
        let room_after = |size: usize| {
            let mut from = BytesMut::from(&vec![7; size][..]);
            let mut to = WriteBuffer::default();
            to.append_frames(&mut from);
            assert_eq!(to.tail.len(), size);
            drop(to);
            from.reserve(1);
            from.capacity()
        };
        assert_eq!(room_after(1000), 1000);
        assert!(room_after(2 * MAX_REUSED) < 1000);
    }

    #[test]
    fn partial_writes_preserve_byte_order() {
        for written in 0..=9 {
            let mut first = WriteBuffer::default();
            let mut second = WriteBuffer::default();
            first.tail.extend_from_slice(b"ab");
            second.share(Bytes::from_static(b"cd"));
            second.tail.extend_from_slice(b"e");
            second.share(Bytes::from_static(b"fgh"));
            second.tail.extend_from_slice(b"i");
            first.append(&mut second);
            first.advance(written);
            assert_eq!(first.to_vec(), b"abcdefghi"[written..]);
            assert_eq!(first.is_empty(), written == 9);
            assert!(second.is_empty());
        }
    }
}
