//! Key storage and rotation.

use std::{fmt, sync::Arc};

use aws_lc_rs::{
    aead::{AES_128_GCM, AES_192_GCM, AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    rand,
};
use bytes::Bytes;
use zeroize::Zeroizing;

use super::frame;
use crate::{
    codec::INITIAL_CAPACITY,
    error::{Error, ErrorKind, Result},
    util::{counted, sync::RwLock},
};

/// The tag length of all three AES-GCM key sizes.
pub(super) const TAG_LEN: usize = 16;

/// A set of AES-GCM keys, each with an ID that is sent in the message. The current key encrypts,
/// and all keys decrypt.
///
/// Clones share their keys, so an added key reaches every codec.
///
/// ```
/// # fn main() -> acemq::Result<()> {
/// use acemq::encryption::Keyring;
///
/// let keys = Keyring::new("2026-01", Keyring::generate_key()?)?;
/// keys.add("2026-02", Keyring::generate_key()?)?; // first, on every consumer
/// keys.use_key("2026-02")?; // then, on the publishers
/// assert_eq!((keys.current(), keys.ids()), ("2026-02".to_owned(), vec!["2026-01".into(), "2026-02".into()]));
/// # Ok(())
/// # }
/// ```
///
/// To rotate, add the new key to every consumer, then call [`use_key`](Self::use_key) on the
/// publishers. [`remove`](Self::remove) the old key once no message uses it, including dead letters,
/// streams, scheduled messages and outbox records. Nonces are random, so encrypt at most 2^32
/// messages per key ([NIST SP 800-38D, 8.3](https://doi.org/10.6028/NIST.SP.800-38D)).
///
/// Keys are zeroized when the last clone is dropped, and `Debug` shows only their IDs. The caller
/// must zeroize its own copy.
///
/// # When an old key is no longer needed
///
/// | Old messages can be in | They are gone when |
/// |---|---|
/// | Work and retry queues | The messages from before `use_key` have been handled |
/// | Dead-letter and parking queues | `acemq dlq list --key-id ID` lists none and prints no warning |
/// | Outbox records and timers | Those from before `use_key` are published, and purged if you may republish them |
/// | Scheduled messages | The longest delay has passed |
/// | Streams | The first message is newer than `use_key`. That can be long after `max_age`, because only whole segments expire (500 MB by default) |
/// | Exports and backups | Their retention has passed |
#[derive(Clone)]
pub struct Keyring(Arc<RwLock<Keys>>);

struct Keys {
    /// In insertion order. A keyring is small enough for a linear search.
    all: Vec<Arc<Key>>,
    current: Arc<Key>,
}

pub(super) struct Key {
    id: String,
    /// The frame's bytes before the nonce.
    head: Vec<u8>,
    cipher: LessSafeKey,
}

impl Keyring {
    /// Creates a keyring with its current key.
    ///
    /// # Errors
    /// [`ErrorKind::Config`] if the key is not 16, 24 or 32 bytes long, or the ID is empty, exceeds
    /// 255 bytes or contains NUL.
    pub fn new(id: impl Into<String>, key: impl AsRef<[u8]>) -> Result<Self> {
        let key = Arc::new(Key::new(id.into(), key.as_ref())?);
        Ok(Self(Arc::new(RwLock::new(Keys { all: vec![Arc::clone(&key)], current: key }))))
    }

    /// Adds a decryption key. Call [`use_key`](Self::use_key) to encrypt with it.
    ///
    /// # Errors
    /// See [`new`](Self::new). A duplicate ID is also [`ErrorKind::Config`]: replacing a key would
    /// make its messages unreadable.
    pub fn add(&self, id: impl Into<String>, key: impl AsRef<[u8]>) -> Result<()> {
        let key = Key::new(id.into(), key.as_ref())?;
        let mut keys = self.0.write();
        if keys.find(&key.id).is_some() {
            let text = format!("cannot add the key '{}': the keyring already has this ID", key.id);
            return Err(Error::new(ErrorKind::Config, text));
        }
        keys.all.push(Arc::new(key));
        Ok(())
    }

    /// Selects the encryption key.
    ///
    /// # Errors
    /// [`ErrorKind::Config`] if the ID is unknown.
    pub fn use_key(&self, id: &str) -> Result<()> {
        let mut keys = self.0.write();
        let Some(key) = keys.find(id) else {
            let text = format!("cannot encrypt with the key '{id}': {}", keys.describe_ids());
            return Err(Error::new(ErrorKind::Config, text));
        };
        keys.current = key;
        Ok(())
    }

    /// Retires a key. Messages that still use it can no longer be decrypted.
    ///
    /// # Errors
    /// [`ErrorKind::Config`] if the ID is unknown, or is that of the encryption key.
    pub fn remove(&self, id: &str) -> Result<()> {
        let mut keys = self.0.write();
        let fault = if keys.current.id == id {
            "it is the encryption key; call `use_key` with another one first".to_owned()
        } else if keys.find(id).is_none() {
            keys.describe_ids()
        } else {
            keys.all.retain(|key| key.id != id);
            return Ok(());
        };
        Err(Error::new(ErrorKind::Config, format!("cannot remove the key '{id}': {fault}")))
    }

    /// Returns the ID of the encryption key.
    #[must_use]
    pub fn current(&self) -> String {
        self.encryption_key().id.clone()
    }

    /// Returns all key IDs in insertion order.
    #[must_use]
    pub fn ids(&self) -> Vec<String> {
        let keys = self.0.read();
        keys.all.iter().map(|key| key.id.clone()).collect()
    }

    /// Generates a random 32-byte key that is zeroized on drop.
    ///
    /// # Errors
    /// [`ErrorKind::Config`] if the system's random number generator fails.
    pub fn generate_key() -> Result<Zeroizing<[u8; 32]>> {
        let mut key = Zeroizing::new([0; 32]);
        fill(&mut *key)?;
        Ok(key)
    }

    pub(super) fn encryption_key(&self) -> Arc<Key> {
        Arc::clone(&self.0.read().current)
    }

    pub(super) fn decryption_key(&self, id: &str) -> Result<Arc<Key>> {
        let keys = self.0.read();
        // A replica that is further into a rotation may have the key.
        keys.find(id).ok_or_else(|| {
            let id = id.escape_debug();
            frame::refused(&format!("unknown key '{id}'; {}", keys.describe_ids())).mismatch()
        })
    }
}

impl Keys {
    fn find(&self, id: &str) -> Option<Arc<Key>> {
        self.all.iter().find(|key| key.id == id).map(Arc::clone)
    }

    fn describe_ids(&self) -> String {
        let ids: Vec<_> = self.all.iter().map(|key| format!("'{}'", key.id)).collect();
        format!("the keyring holds {}", ids.join(", "))
    }
}

impl Key {
    fn new(id: String, key: &[u8]) -> Result<Self> {
        let fault = match id.len() {
            0 => Some("is empty"),
            1..=255 if id.contains('\0') => Some("contains NUL"),
            1..=255 => None,
            _ => Some("is longer than 255 bytes"),
        };
        if let Some(fault) = fault {
            let text = format!("cannot create an encryption key: the ID {fault}");
            return Err(Error::new(ErrorKind::Config, text));
        }
        let algorithm = match key.len() {
            16 => &AES_128_GCM,
            24 => &AES_192_GCM,
            32 => &AES_256_GCM,
            length => {
                let text = format!(
                    "cannot create the encryption key '{id}': found {}, expected 16, 24 or 32; to \
                     use a passphrase, derive a key from it",
                    counted(length, "byte")
                );
                return Err(Error::new(ErrorKind::Config, text));
            }
        };
        let cipher = UnboundKey::new(algorithm, key).map_err(|_| {
            Error::new(
                ErrorKind::Config,
                format!("cannot create the encryption key '{id}': the cipher rejected it"),
            )
        })?;
        Ok(Self { head: frame::head(&id), id, cipher: LessSafeKey::new(cipher) })
    }

    /// Starts a frame with a fresh random nonce. The caller appends the plaintext.
    pub(super) fn begin(&self) -> Result<(Vec<u8>, [u8; NONCE_LEN])> {
        let mut nonce = [0; NONCE_LEN];
        fill(&mut nonce)?;
        Ok((self.begin_with(nonce), nonce))
    }

    pub(super) fn begin_with(&self, nonce: [u8; NONCE_LEN]) -> Vec<u8> {
        let mut frame =
            Vec::with_capacity(self.head.len() + NONCE_LEN + TAG_LEN + INITIAL_CAPACITY);
        frame.extend_from_slice(&self.head);
        frame.extend_from_slice(&nonce);
        frame
    }

    /// Encrypts the plaintext in place and appends the tag. `frame` and `nonce` come from
    /// [`begin`](Self::begin).
    pub(super) fn seal(&self, mut frame: Vec<u8>, nonce: [u8; NONCE_LEN]) -> Result<Bytes> {
        let failed = |why| Error::new(ErrorKind::Encode, format!("cannot encrypt the body: {why}"));
        let is_kept = frame.starts_with(&self.head);
        let body = frame
            .get_mut(self.head.len() + NONCE_LEN..)
            .filter(|_| is_kept)
            .ok_or_else(|| failed("the inner codec's `encode_onto` did not preserve the buffer"))?;
        let nonce = Nonce::assume_unique_for_key(nonce);
        let tag = self
            .cipher
            .seal_in_place_separate_tag(nonce, Aad::from(&*self.head), body)
            .map_err(|_| failed("the body is too large"))?;
        frame.extend_from_slice(tag.as_ref());
        Ok(frame.into())
    }

    /// Decrypts a body. A failure has no detail, so that it cannot serve as an oracle.
    pub(super) fn open(&self, nonce: [u8; NONCE_LEN], head: &[u8], sealed: &[u8]) -> Option<Bytes> {
        let (text, tag) = sealed.split_at_checked(sealed.len().checked_sub(TAG_LEN)?)?;
        let mut plain = vec![0; text.len()];
        let nonce = Nonce::assume_unique_for_key(nonce);
        self.cipher.open_separate_gather(nonce, Aad::from(head), text, tag, &mut plain).ok()?;
        Some(plain.into())
    }
}

fn fill(bytes: &mut [u8]) -> Result<()> {
    rand::fill(bytes).map_err(|_| {
        Error::new(
            ErrorKind::Config,
            "cannot generate an encryption key or nonce: the random number generator failed",
        )
    })
}

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keyring")
            .field("current", &self.current())
            .field("ids", &self.ids())
            .finish_non_exhaustive()
    }
}
