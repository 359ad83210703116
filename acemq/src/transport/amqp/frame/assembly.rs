//! Assembles deliveries from method, header and body frames.

use bytes::{Bytes, BytesMut};
use tokio::time::Instant;

use super::decode::Method;
use crate::{
    transport::{Delivery, Properties},
    util::SmallString,
};

/// The most memory reserved on the strength of an announced body size.
const MAX_PREALLOCATION: u64 = 1024 * 1024;

/// Small bodies share an allocation of this size, which lives as long as any of them.
const PAGE: usize = 4096;

/// The delivery being received.
#[derive(Debug, Default)]
pub(crate) struct Assembly {
    partial: Option<Partial>,
    /// Where the next small bodies go.
    page: BytesMut,
}

#[derive(Debug)]
struct Partial {
    tag: u64,
    redelivered: bool,
    exchange: SmallString,
    routing_key: SmallString,
    /// The body's size and the properties, once the content header has come.
    header: Option<(u64, Box<Properties>)>,
    body: Vec<u8>,
}

impl Assembly {
    pub(crate) fn begin(&mut self, method: Method<'_>) {
        if let Method::Deliver { tag, redelivered, exchange, routing_key } = method {
            self.partial = Some(Partial {
                tag,
                redelivered,
                exchange: exchange.as_ref().into(),
                routing_key: routing_key.as_ref().into(),
                header: None,
                body: Vec::new(),
            });
        }
    }

    /// Adds the content header. Returns the delivery if its body is empty.
    pub(crate) fn properties(
        &mut self,
        size: u64,
        properties: Box<Properties>,
    ) -> Option<Delivery> {
        self.partial.as_mut()?.header = Some((size, properties));
        // Allocation is deferred, because most bodies fit one frame.
        if size > 0 {
            return None;
        }
        self.body(&[])
    }

    /// Adds a body frame. Returns the delivery once it is complete.
    pub(crate) fn body(&mut self, part: &[u8]) -> Option<Delivery> {
        let partial = self.partial.as_mut()?;
        let &(size, _) = partial.header.as_ref()?;
        let whole = partial.body.is_empty() && part.len() as u64 == size;
        let body = if whole {
            keep(part, &mut self.page)
        } else {
            if partial.body.is_empty() {
                partial.body.reserve(size.min(MAX_PREALLOCATION) as usize);
            }
            partial.body.extend_from_slice(part);
            if (partial.body.len() as u64) < size {
                return None;
            }
            std::mem::take(&mut partial.body).into()
        };
        let Partial { tag, redelivered, exchange, routing_key, header, .. } =
            self.partial.take()?;
        let (_, properties) = header?;
        let arrived = Instant::now();
        Some(Delivery { tag, redelivered, exchange, routing_key, properties, body, arrived })
    }

    pub(crate) fn clear(&mut self) {
        self.partial = None;
    }
}

/// Copies a body out of the read buffer.
fn keep(body: &[u8], page: &mut BytesMut) -> Bytes {
    if body.len() > PAGE / 4 {
        return Bytes::copy_from_slice(body);
    }
    if !page.try_reclaim(body.len()) {
        *page = BytesMut::with_capacity(PAGE);
    }
    page.extend_from_slice(body);
    page.split().freeze()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kept_body_survives_page_reuse() {
        let body = |length: usize| vec![length as u8; length];
        let mut page = BytesMut::new();
        let all = (0..PAGE).map(|length| (length, keep(&body(length), &mut page)));
        let kept: Vec<_> = all.filter(|(length, _)| length % 17 == 0).collect();
        for (length, kept) in kept {
            assert_eq!(kept, body(length));
        }
        assert!(page.capacity() <= PAGE);
    }
}
