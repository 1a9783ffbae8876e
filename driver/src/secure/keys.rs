//! Applies keyring changes to datagram sealing, TLS and the keyring file together
//! (`docs/protocol.md` §2.7, §5.13.5).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use chinwag_core::membership::Certified;
use chinwag_core::seal::{KEYS_MAX, KeyError, KeyId, Seal};

use super::cipher::Ring;
use super::identity::Identity;
use super::{Secret, Security, SetUp, Tls};
use crate::base::sync::lock;

impl Security {
    pub(crate) fn install(&self, secret: &Secret) -> Result<KeyId, KeyError> {
        let id = lock(&self.seal).key_id(secret.bytes());
        let add = |all: &mut Vec<Identity>| {
            if all.len() < KEYS_MAX && all.iter().all(|identity| identity.id != id) {
                let identity = Identity::new(&self.cluster, secret, &self.provider);
                all.push(identity.expect("a second key is made as the first one was"));
            }
        };
        self.change_keys(add, |seal| seal.install(secret.bytes()))
    }

    pub(crate) fn use_key(&self, id: KeyId) -> Result<(), KeyError> {
        let put_first = |all: &mut Vec<Identity>| all.sort_by_key(|identity| identity.id != id);
        let before = self.change_keys(put_first, |seal| {
            let before = seal.key_in_use();
            seal.use_key(id).map(|()| before)
        })?;
        // The connections of a node that requires certificates do not depend on keys (§5.13.5).
        let is_renewed = before != id && self.certified() != Certified::All;
        self.renewals.fetch_add(is_renewed.into(), Ordering::SeqCst);
        Ok(())
    }

    pub(crate) fn remove(&self, id: KeyId) -> Result<(), KeyError> {
        let take_out = |all: &mut Vec<Identity>| {
            let in_use = all[0].id;
            all.retain(|identity| identity.id != id || id == in_use);
        };
        self.change_keys(take_out, |seal| seal.remove(id))?;
        self.trust_changes.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }

    /// Applies one keyring change to the TLS keys (`of_identities`), the keyring file and the
    /// datagram seal (`of_seal`). `of_identities` must change nothing in cases where `of_seal`
    /// fails. The file is written first, so that a restart never restores a key that was reported
    /// as removed.
    fn change_keys<T>(
        &self,
        of_identities: impl FnOnce(&mut Vec<Identity>),
        of_seal: impl FnOnce(&mut Seal<Ring>) -> Result<T, KeyError>,
    ) -> Result<T, KeyError> {
        let mut identities = lock(&self.identities);
        let mut next = identities.clone();
        of_identities(&mut next);

        // The order counts too, because the first key in the file is the one in use.
        let old_ids = identities.iter().map(|identity| identity.id);
        let has_changed = next.iter().map(|identity| identity.id).ne(old_ids);
        if has_changed
            && let Some(file) = &self.keyring_file
            && let Err(error) =
                file.save(next.iter().map(|identity| (identity.id, &identity.secret)))
        {
            // Unlock before logging, because a log subscriber is user code.
            drop(identities);
            let local = self.id;
            tracing::error!(
                target: "chinwag::security",
                %local, error = error.to_string(), "the keys stay as they are"
            );
            return Err(KeyError::Unsaved);
        }

        let changed = of_seal(&mut lock(&self.seal))?;
        *identities = next;
        self.set_up(&identities);
        Ok(changed)
    }

    /// Rebuilds the secret-based TLS configuration from `identities`, for future connections. Does
    /// nothing if the node requires certificates.
    fn set_up(&self, identities: &[Identity]) {
        let before = self.set_up.load();
        if before.trust.is_some() && before.of_secret.is_none() {
            return;
        }
        let tls = Tls::of_secrets(identities.to_vec(), &self.provider, &self.time);
        let new = tls.expect("they are set up as the first one was");
        let trust = before.trust.clone();
        let (tls, of_secret) = match trust {
            Some(_) => (before.tls.clone(), Some(new)),
            None => (new, None),
        };
        self.set_up.store(Arc::new(SetUp { tls, of_secret, trust }));
    }

    pub(crate) fn key_in_use(&self) -> KeyId {
        lock(&self.seal).key_in_use()
    }

    pub(crate) fn keys(&self) -> Vec<KeyId> {
        lock(&self.seal).keys()
    }
}
