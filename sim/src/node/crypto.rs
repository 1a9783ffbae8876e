//! Deterministic TLS algorithms: every byte of an encrypted stream follows from a seed.
//!
//! Ciphers and signatures come from `ring`, and random bytes from the simulation. The key exchange
//! is a fake, because that of `ring` cannot be seeded. Its group number is in the private range, so
//! a real node never negotiates it.

use std::cell::RefCell;
use std::sync::Arc;

use chinwag_core::rng::Rng;
use ring::digest::{Context, SHA256};
use rustls::crypto::ring::cipher_suite;
use rustls::crypto::{
    ActiveKeyExchange, CryptoProvider, GetRandomFailed, SecureRandom, SharedSecret,
    SupportedKxGroup,
};
use rustls::{Error, NamedGroup};

thread_local! {
    /// The generator behind rustls's random bytes. All nodes share it, because rustls does not say
    /// which node is asking. That is deterministic: a simulation runs on one thread, in an order
    /// that its seed decides.
    static RANDOM: RefCell<Rng> = RefCell::new(Rng::new(0));
}

const GROUP: NamedGroup = NamedGroup::Unknown(0xfe11);

/// Returns the deterministic TLS provider, and reseeds this thread's generator with `seed`.
#[allow(deprecated, reason = "rustls deprecates ring, which has no post-quantum key exchange")]
pub(super) fn provider(seed: u64) -> Arc<CryptoProvider> {
    RANDOM.set(Rng::new(seed));
    Arc::new(CryptoProvider {
        cipher_suites: vec![cipher_suite::TLS13_AES_128_GCM_SHA256],
        kx_groups: vec![&NoExchange],
        secure_random: &Drawn,
        ..rustls::crypto::ring::default_provider()
    })
}

/// Fills `buf` with random bytes from `rng`.
pub(super) fn fill(rng: &mut Rng, buf: &mut [u8]) {
    for chunk in buf.chunks_mut(8) {
        let bytes = rng.next_u64().to_le_bytes();
        chunk.copy_from_slice(&bytes[..chunk.len()]);
    }
}

fn draw(buf: &mut [u8]) {
    RANDOM.with_borrow_mut(|rng| fill(rng, buf));
}

#[derive(Debug)]
struct Drawn;

impl SecureRandom for Drawn {
    fn fill(&self, buf: &mut [u8]) -> Result<(), GetRandomFailed> {
        draw(buf);
        Ok(())
    }
}

/// A fake key exchange: both ends send random bytes in the clear, and the shared secret is their
/// hash. It is insecure, which is harmless in a simulation.
#[derive(Debug)]
struct NoExchange;

struct Shown([u8; 32]);

impl SupportedKxGroup for NoExchange {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let mut shown = [0; 32];
        draw(&mut shown);
        Ok(Box::new(Shown(shown)))
    }

    fn name(&self) -> NamedGroup {
        GROUP
    }
}

impl ActiveKeyExchange for Shown {
    fn complete(self: Box<Self>, peer: &[u8]) -> Result<SharedSecret, Error> {
        // Both ends must hash the two values in the same order.
        let (first, second) =
            if self.0.as_slice() < peer { (&self.0[..], peer) } else { (peer, &self.0[..]) };

        let mut hash = Context::new(&SHA256);
        hash.update(first);
        hash.update(second);
        Ok(SharedSecret::from(hash.finish().as_ref()))
    }

    fn pub_key(&self) -> &[u8] {
        &self.0
    }

    fn group(&self) -> NamedGroup {
        GROUP
    }
}
