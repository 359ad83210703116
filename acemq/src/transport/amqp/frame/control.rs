//! The frames of channel 0: connection methods and heartbeats.

use bytes::{BufMut as _, BytesMut};

use super::{
    HEARTBEAT, METHOD,
    decode::Reader,
    encode::{frame, long, method, normal_close, short, table},
    split::Frame,
};
use crate::envelope::Headers;

pub(crate) const PROTOCOL_HEADER: &[u8] = b"AMQP\0\0\x09\x01";
const CONNECTION: u16 = 10;

/// Connection limits. In a proposal, 0 accepts the other side's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Tuning {
    pub(crate) channel_max: u16,
    /// In bytes.
    pub(crate) frame_max: u32,
    /// In seconds.
    pub(crate) heartbeat: u16,
}

/// A frame from the broker.
#[derive(Debug, PartialEq)]
pub(crate) enum Control {
    Start { properties: Headers, mechanisms: String },
    Secure,
    Tune(Tuning),
    OpenOk,
    Close { code: u16, text: String },
    CloseOk,
    Blocked(String),
    Unblocked,
    UpdateSecretOk,
    Heartbeat,
}

/// Returns `None` if a broker may not send this frame on channel 0.
pub(crate) fn read(frame: Frame<'_>) -> Option<Control> {
    let mut rest = Reader(frame.payload);
    match (frame.kind, frame.channel) {
        (HEARTBEAT, 0) => return Some(Control::Heartbeat),
        (METHOD, 0) if rest.u16()? == CONNECTION => {}
        _ => return None,
    }
    Some(match rest.u16()? {
        10 if rest.u16()?.to_be_bytes() == [0, 9] => Control::Start {
            properties: rest.table(1)?,
            mechanisms: String::from_utf8_lossy(rest.long()?).into_owned(),
        },
        20 => Control::Secure,
        30 => Control::Tune(Tuning {
            channel_max: rest.u16()?,
            frame_max: rest.u32()?,
            heartbeat: rest.u16()?,
        }),
        41 => Control::OpenOk,
        50 => Control::Close { code: rest.u16()?, text: rest.short()?.into_owned() },
        51 => Control::CloseOk,
        60 => Control::Blocked(rest.short()?.into_owned()),
        61 => Control::Unblocked,
        71 => Control::UpdateSecretOk,
        _ => return None,
    })
}

pub(crate) fn start_ok(out: &mut BytesMut, properties: &Headers, mechanism: &str, response: &str) {
    method(out, 0, (CONNECTION, 11), |out| {
        table(out, properties);
        short(out, mechanism);
        long(out, response.as_bytes());
        short(out, "en_US");
    });
}

pub(crate) fn tune_ok(out: &mut BytesMut, tuning: Tuning) {
    method(out, 0, (CONNECTION, 31), |out| {
        out.put_u16(tuning.channel_max);
        out.put_u32(tuning.frame_max);
        out.put_u16(tuning.heartbeat);
    });
}

pub(crate) fn open(out: &mut BytesMut, vhost: &str) {
    method(out, 0, (CONNECTION, 40), |out| {
        short(out, vhost);
        // Reserved.
        out.put_u16(0);
    });
}

pub(crate) fn close(out: &mut BytesMut) {
    method(out, 0, (CONNECTION, 50), normal_close);
}

pub(crate) fn close_ok(out: &mut BytesMut) {
    method(out, 0, (CONNECTION, 51), |_| {});
}

pub(crate) fn update_secret(out: &mut BytesMut, secret: &str) {
    method(out, 0, (CONNECTION, 70), |out| {
        long(out, secret.as_bytes());
        short(out, "token renewal");
    });
}

pub(crate) fn heartbeat(out: &mut BytesMut) {
    frame(out, HEARTBEAT, 0, |_| {});
}
