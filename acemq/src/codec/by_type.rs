//! Multiple message types on one queue.

use std::{
    collections::{BTreeMap, HashMap},
    fmt,
    sync::Arc,
};

use bytes::Bytes;

use super::{Cipher, Decode, SharedCodec, no_codec_reads, redact::quotes_no_data};
use crate::{
    envelope::Envelope,
    error::{Error, ErrorKind, Result},
    util::BoxFuture,
};

/// Selects the payload type by message type and version, for queues that carry several. `T` is
/// usually an enum.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> acemq::Result<()> {
/// use acemq::{HandlerError, Json, Message, Queue, codec::ByType};
/// use serde::Deserialize;
///
/// #[derive(Deserialize)]
/// struct Placed { order: String, cents: u64 }
/// /// What version 1 looked like.
/// #[derive(Deserialize)]
/// struct PlacedInEuros { order: String, euros: u64 }
/// #[derive(Deserialize)]
/// struct Cancelled { order: String }
///
/// enum Event { Placed(Placed), Cancelled(Cancelled) }
///
/// async fn handle(message: Message<Event>) -> Result<(), HandlerError> {
///     match message.into_payload() {
///         Event::Placed(placed) => println!("{} for {}", placed.order, placed.cents),
///         Event::Cancelled(cancelled) => println!("{} is off", cancelled.order),
///     }
///     Ok(())
/// }
///
/// let events = ByType::new(Json)
///     .read("order.placed", Event::Placed)
///     .read_version("order.placed", 1, |old: PlacedInEuros| {
///         Event::Placed(Placed { order: old.order, cents: old.euros * 100 })
///     })
///     .read("order.cancelled", Event::Cancelled);
///
/// let mq = acemq::connect("memory://by-type-example").await?;
/// mq.declare_queue(&Queue::new("orders")).await?;
/// let consumer = mq.consumer::<Event>("orders").codec(events).start(handle).await?;
/// # mq.close().await?;
/// # drop(consumer);
/// # Ok(())
/// # }
/// ```
///
/// Publishers set [`message_type`](crate::Publisher::message_type) and
/// [`version`](crate::Publisher::version). Messages of an unregistered type are parked, unless
/// [`otherwise`](Self::otherwise) is set. A message from a client that sets no AceMQ type is matched
/// by its routing key if that is registered, and otherwise by its `type` property.
pub struct ByType<T, C> {
    codec: C,
    types: HashMap<String, Readers<T, C>>,
    otherwise: Option<Box<Otherwise<T>>>,
    /// Appended to the error for an unregistered type.
    advice: Box<dyn Fn(&str) -> String + Send + Sync>,
    native_type: Option<String>,
    decompression_limit: fn(&C, Option<&str>) -> Option<usize>,
    /// Those of the types that have a codec of their own.
    other_limits: Vec<Box<Limit>>,
    cipher: Option<Arc<dyn Cipher>>,
}

type Reader<T, C> = dyn for<'a> Fn(&'a C, Bytes, Option<&'a str>, &'a Envelope) -> BoxFuture<'a, Result<T>>
    + Send
    + Sync;
type Limit = dyn Fn(Option<&str>) -> Option<usize> + Send + Sync;
type Otherwise<T> = dyn Fn(&Envelope, Bytes) -> T + Send + Sync;

struct Readers<T, C> {
    versions: BTreeMap<u32, Box<Reader<T, C>>>,
    others: Option<Box<Reader<T, C>>>,
}

impl<T, C> ByType<T, C> {
    /// Decodes bodies with `codec`.
    pub fn new(codec: C) -> Self {
        Self {
            codec,
            types: HashMap::new(),
            otherwise: None,
            advice: Box::new(|_| String::new()),
            native_type: None,
            decompression_limit: |_, _| None,
            other_limits: Vec::new(),
            cipher: None,
        }
    }

    /// Decodes this message type as `P`, in every version that has no
    /// [`read_version`](Self::read_version) entry. Replaces an earlier entry for the type.
    #[must_use]
    pub fn read<P>(
        self,
        message_type: impl Into<String>,
        into: impl Fn(P) -> T + Send + Sync + 'static,
    ) -> Self
    where
        T: 'static,
        C: Decode<P>,
        P: Send + 'static,
    {
        self.read_cloning(message_type.into(), cloneable(into))
    }

    /// Decodes one version of this message type as `P`.
    #[must_use]
    pub fn read_version<P>(
        mut self,
        message_type: impl Into<String>,
        version: u32,
        into: impl Fn(P) -> T + Send + Sync + 'static,
    ) -> Self
    where
        T: 'static,
        C: Decode<P>,
        P: Send + 'static,
    {
        self.describe_codec::<P>();
        self.readers(message_type.into()).versions.insert(version, reader(cloneable(into)));
        self
    }

    /// Sets a fallback that builds the payload of an unregistered type or version from its envelope
    /// and undecoded body. By default, such messages are parked.
    #[must_use]
    pub fn otherwise(
        mut self,
        into: impl Fn(&Envelope, Bytes) -> T + Send + Sync + 'static,
    ) -> Self {
        self.otherwise = Some(Box::new(into));
        self
    }

    /// Like [`read`](Self::read). A function that is `Clone` needs no `Arc`, which a router would
    /// compile for each of its handlers.
    pub(crate) fn read_cloning<P: Send + 'static>(
        mut self,
        message_type: String,
        into: impl Fn(P) -> T + Clone + Send + Sync + 'static,
    ) -> Self
    where
        T: 'static,
        C: Decode<P>,
    {
        self.describe_codec::<P>();
        self.readers(message_type).others = Some(reader(into));
        self
    }

    /// Like [`read`](Self::read), with a codec for this type alone.
    pub(crate) fn read_with<P: Send + 'static>(
        mut self,
        message_type: String,
        codec: SharedCodec<P>,
        into: impl Fn(P) -> T + Clone + Send + Sync + 'static,
    ) -> Self
    where
        T: 'static,
    {
        let limited = codec.clone();
        self.other_limits.push(Box::new(move |content_type| {
            limited.decompression_limit(content_type).filter(|_| limited.accepts(content_type))
        }));
        self.readers(message_type).others =
            Some(Box::new(move |_, body, content_type, envelope| {
                let codec = codec.clone();
                let into = into.clone();
                Box::pin(async move {
                    check_accepts(&codec, content_type)?;
                    Ok(into(codec.decode_message(body, content_type, envelope).await?))
                })
            }));
        self
    }

    /// Builds the payload of this message type without decoding its body.
    pub(crate) fn without_body(mut self, message_type: String, payload: fn() -> T) -> Self
    where
        T: 'static,
    {
        self.readers(message_type).others =
            Some(Box::new(move |_, _, _, _| Box::pin(async move { Ok(payload()) })));
        self
    }

    pub(crate) fn advising(self, advice: impl Fn(&str) -> String + Send + Sync + 'static) -> Self {
        Self { advice: Box::new(advice), ..self }
    }

    /// Notes what only a [`Decode`] of some payload type can tell.
    fn describe_codec<P>(&mut self)
    where
        C: Decode<P>,
    {
        self.native_type = self.codec.native_type().map(str::to_owned);
        self.decompression_limit = C::decompression_limit;
        self.cipher = self.codec.decrypts_with();
    }

    fn readers(&mut self, message_type: String) -> &mut Readers<T, C> {
        self.types
            .entry(message_type)
            .or_insert_with(|| Readers { versions: BTreeMap::new(), others: None })
    }

    fn reader(&self, envelope: &Envelope) -> Option<&Reader<T, C>> {
        let readers =
            envelope.type_candidates().into_iter().find_map(|name| self.types.get(name))?;
        readers
            .versions
            .get(&envelope.version())
            .or(readers.others.as_ref())
            .map(|reader| &**reader)
    }

    fn unknown(&self, envelope: &Envelope) -> Error {
        let mut known: Vec<_> = self.types.keys().map(String::as_str).collect();
        known.sort_unstable();
        let mut names =
            envelope.type_candidates().map(|name| name.escape_debug().to_string()).to_vec();
        names.dedup();
        let text = format!(
            "no decoder for message type '{}' in version {}; registered: {}{}",
            names.join("' or '"),
            envelope.version(),
            known.join(", "),
            (self.advice)(envelope.message_type())
        );
        quotes_no_data(Error::new(ErrorKind::Decode, text)).mismatch()
    }
}

fn check_accepts<P>(codec: &impl Decode<P>, content_type: Option<&str>) -> Result<()> {
    match codec.accepts(content_type) {
        true => Ok(()),
        false => Err(no_codec_reads(content_type, &codec.codec_name()).mismatch()),
    }
}

fn cloneable<P, T>(function: impl Fn(P) -> T) -> impl Fn(P) -> T + Clone {
    let function = Arc::new(function);
    move |payload| function(payload)
}

fn reader<T, C, P>(into: impl Fn(P) -> T + Clone + Send + Sync + 'static) -> Box<Reader<T, C>>
where
    T: 'static,
    C: Decode<P>,
    P: Send + 'static,
{
    Box::new(move |codec, body, content_type, _| {
        let into = into.clone();
        Box::pin(async move {
            check_accepts(codec, content_type)?;
            Ok(into(codec.decode(body, content_type).await?))
        })
    })
}

impl<T: Send + 'static, C: Send + Sync + 'static> Decode<T> for ByType<T, C> {
    /// Accepts everything. The content type is checked once the message type has selected a
    /// decoder.
    fn accepts(&self, _content_type: Option<&str>) -> bool {
        true
    }

    fn native_type(&self) -> Option<&str> {
        self.native_type.as_deref()
    }

    fn decrypts_with(&self) -> Option<Arc<dyn Cipher>> {
        self.cipher.clone()
    }

    fn decompression_limit(&self, content_type: Option<&str>) -> Option<usize> {
        // The message type is not known yet, so the largest limit applies.
        let limit = (self.decompression_limit)(&self.codec, content_type);
        self.other_limits.iter().map(|limit| limit(content_type)).fold(limit, Option::max)
    }

    async fn decode(&self, _body: Bytes, _content_type: Option<&str>) -> Result<T> {
        let text = "cannot read the body by message type: the envelope is unavailable; the codec \
                    around `ByType` must forward `decode_message`";
        Err(Error::new(ErrorKind::Decode, text))
    }

    async fn decode_message(
        &self,
        body: Bytes,
        content_type: Option<&str>,
        envelope: &Envelope,
    ) -> Result<T> {
        match (self.reader(envelope), &self.otherwise) {
            (Some(read), _) => read(&self.codec, body, content_type, envelope).await,
            (None, Some(otherwise)) => Ok(otherwise(envelope, body)),
            (None, None) => Err(self.unknown(envelope)),
        }
    }
}

impl<T, C: fmt::Debug> fmt::Debug for ByType<T, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ByType")
            .field("codec", &self.codec)
            .field("types", &self.types.keys())
            .finish_non_exhaustive()
    }
}
