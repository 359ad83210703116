//! Encodes synchronous requests, mostly of the exchange and queue classes.

use bytes::{BufMut as _, BytesMut};

use super::{
    METHOD,
    encode::{BASIC, frame, short, table},
};
use crate::{
    envelope::Headers,
    transport::{BindTarget, BindingSpec, ExchangeSpec, QueueSpec},
};

const EXCHANGE: u16 = 40;
const QUEUE: u16 = 50;

const PASSIVE: u8 = 1;
const DURABLE: u8 = 1 << 1;

/// An encoded method without a channel number. The caller has validated the argument lengths.
#[derive(Debug)]
pub(crate) struct Request(BytesMut);

impl Request {
    pub(crate) fn write(&self, out: &mut BytesMut, channel: u16) {
        frame(out, METHOD, channel, |out| out.put_slice(&self.0));
    }

    pub(crate) fn declare_exchange(spec: &ExchangeSpec) -> Self {
        const AUTO_DELETE: u8 = 1 << 2;
        const INTERNAL: u8 = 1 << 3;
        let bits = flag(spec.durable, DURABLE)
            | flag(spec.auto_delete, AUTO_DELETE)
            | flag(spec.internal, INTERNAL);
        Self::of((EXCHANGE, 10), [&spec.name, spec.kind.as_str()], |out| {
            out.put_u8(bits);
            table(out, &spec.arguments);
        })
    }

    pub(crate) fn find_exchange(name: &str) -> Self {
        // The type is required but ignored.
        Self::of((EXCHANGE, 10), [name, "direct"], |out| {
            out.put_u8(PASSIVE);
            table(out, &Headers::new());
        })
    }

    pub(crate) fn delete_exchange(name: &str) -> Self {
        Self::of((EXCHANGE, 20), [name], |out| out.put_u8(0))
    }

    pub(crate) fn declare_queue(spec: &QueueSpec) -> Self {
        const EXCLUSIVE: u8 = 1 << 2;
        const AUTO_DELETE: u8 = 1 << 3;
        let bits = flag(spec.durable, DURABLE)
            | flag(spec.exclusive, EXCLUSIVE)
            | flag(spec.auto_delete, AUTO_DELETE);
        Self::of((QUEUE, 10), [&spec.name], |out| {
            out.put_u8(bits);
            table(out, &spec.arguments);
        })
    }

    pub(crate) fn find_queue(name: &str) -> Self {
        Self::of((QUEUE, 10), [name], |out| {
            out.put_u8(PASSIVE);
            table(out, &Headers::new());
        })
    }

    pub(crate) fn bind(spec: &BindingSpec) -> Self {
        let BindingSpec { target, exchange, routing_key, arguments } = spec;
        let method = match target {
            BindTarget::Queue(_) => (QUEUE, 20),
            BindTarget::Exchange(_) => (EXCHANGE, 30),
        };
        Self::of(method, [target.name(), exchange, routing_key], |out| {
            out.put_u8(0);
            table(out, arguments);
        })
    }

    pub(crate) fn unbind(spec: &BindingSpec) -> Self {
        let BindingSpec { target, exchange, routing_key, arguments } = spec;
        let names = [target.name(), exchange, routing_key];
        match target {
            // `queue.unbind` has no no-wait flag.
            BindTarget::Queue(_) => Self::of((QUEUE, 50), names, |out| table(out, arguments)),
            BindTarget::Exchange(_) => Self::of((EXCHANGE, 40), names, |out| {
                out.put_u8(0);
                table(out, arguments);
            }),
        }
    }

    pub(crate) fn purge(queue: &str) -> Self {
        Self::of((QUEUE, 30), [queue], |out| out.put_u8(0))
    }

    pub(crate) fn delete_queue(name: &str) -> Self {
        Self::of((QUEUE, 40), [name], |out| out.put_u8(0))
    }

    /// A `basic.qos` with all arguments zero, which needs no permission and changes nothing.
    pub(crate) fn ping() -> Self {
        Self::of((BASIC, 10), [], |out| out.put_bytes(0, 5))
    }

    fn of<const N: usize>(
        (class, method): (u16, u16),
        names: [&str; N],
        rest: impl FnOnce(&mut BytesMut),
    ) -> Self {
        let mut out = BytesMut::new();
        out.put_u16(class);
        out.put_u16(method);
        // Reserved.
        out.put_u16(0);
        for name in names {
            short(&mut out, name);
        }
        rest(&mut out);
        Self(out)
    }
}

fn flag(is_set: bool, bit: u8) -> u8 {
    if is_set { bit } else { 0 }
}
