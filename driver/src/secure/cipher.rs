//! [`Ring`]: the algorithms of `core::seal`, by the crate `ring`.

use chinwag_core::seal::{Cryptography, TAG_LEN};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::digest::{Context, SHA256};
use ring::hkdf::{HKDF_SHA256, KeyType, Prk, Salt};
use zeroize::Zeroizing;

/// The cipher of datagrams, for [`Seal`](chinwag_core::seal::Seal): HKDF, SHA-256 and AES-256-GCM
/// by the crate `ring`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Ring;

// `Root` and `Key` are wrappers that keep the types of `ring` out of the public API.
pub struct Root(Prk);
pub struct Key(LessSafeKey);

struct Len(usize);

impl KeyType for Len {
    fn len(&self) -> usize {
        self.0
    }
}

impl Cryptography for Ring {
    type Root = Root;
    type Key = Key;

    fn extract(&self, salt: &[u8], secret: &[u8]) -> Root {
        Root(Salt::new(HKDF_SHA256, salt).extract(secret))
    }

    fn expand(&self, root: &Root, info: &[&[u8]], out: &mut [u8]) {
        let filled = root.0.expand(info, Len(out.len())).and_then(|okm| okm.fill(out));
        filled.expect("HKDF gives as many bytes as core asks for");
    }

    fn key(&self, root: &Root, info: &[&[u8]]) -> Key {
        let mut bytes = Zeroizing::new([0; 32]);
        self.expand(root, info, &mut *bytes);
        Key(LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &*bytes).expect("a key has 32 bytes")))
    }

    fn seal(&self, key: &Key, nonce: &[u8; 12], aad: &[u8], body: &mut [u8]) -> [u8; TAG_LEN] {
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let tag = key.0.seal_in_place_separate_tag(nonce, Aad::from(aad), body);
        let mut bytes = [0; TAG_LEN];
        bytes.copy_from_slice(tag.expect("a datagram is short enough").as_ref());
        bytes
    }

    fn open(&self, key: &Key, nonce: &[u8; 12], aad: &[u8], body: &mut [u8]) -> bool {
        let nonce = Nonce::assume_unique_for_key(*nonce);
        key.0.open_in_place(nonce, Aad::from(aad), body).is_ok()
    }

    fn hash(&self, parts: &[&[u8]]) -> [u8; 32] {
        let mut context = Context::new(&SHA256);
        parts.iter().for_each(|part| context.update(part));
        let mut hash = [0; 32];
        hash.copy_from_slice(context.finish().as_ref());
        hash
    }
}
