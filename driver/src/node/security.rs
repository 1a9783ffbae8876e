//! [`Security`]: changes a node's keys and certificates while it runs.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use chinwag_core::id::NodeId;
use chinwag_core::membership::Certified;
use chinwag_core::seal::{KEY_ID_KEY, KeyError, KeyId, Mode as SecurityMode};

use crate::node::builder::Builder;
use crate::node::handle::Node;
use crate::secure::{self, CertificateFault, RefusalReason, Secret};

/// A handle to inspect and change the keys that a node accepts, and the key that it uses.
///
/// A cluster rotates its secret in three steps: *install* the new secret, *use* its key, *remove*
/// the old key. Finish each step on every member, in any order, before the next step. Then no call
/// fails and no member is suspected.
///
/// # Replays after a restart
///
/// A restarted node refuses datagrams dated before its start. But if a sender's clock is ahead,
/// datagrams that it sent just before the restart are dated after the restart. An attacker can
/// replay each of those datagrams once.
///
/// # Versions of rustls
///
/// chinwag builds with versions before 0.23.46, but they have known weaknesses:
///
/// - With rustls's feature `brotli`, an unknown peer can make them allocate 1 GiB
///   (RUSTSEC-2026-0348). chinwag switches that decompression off for its own connections.
/// - Versions before 0.23.45 also accept some handshake messages unencrypted (RUSTSEC-2026-0285),
///   though their handshake is still authenticated.
#[derive(Clone, Copy)]
pub struct Security<'a> {
    pub(super) node: &'a Node,
    pub(super) keys: &'a secure::Security,
}

/// The reason why a key was not removed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RemoveKeyError {
    /// The node does not have the key, still uses it, or could not save the change.
    #[error("{0}")]
    Key(#[source] KeyError),
    /// The listed live members still use the key. Removing it would cut them off.
    #[error("key {0} is still used by {n} live members:{some}", some = some_of(.1), n = .1.len())]
    StillUsed(KeyId, Vec<NodeId>),
}

/// The error of `Security::require`. It lists the live members that do not yet encrypt with a key
/// that this node has.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{} live members do not encrypt yet:{}", .0.len(), some_of(.0))]
#[non_exhaustive]
pub struct RequireError(pub Vec<NodeId>);

/// The reason why a node cannot require certificates yet.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RequireCertificatesError {
    /// This node has no certificate.
    #[error("the node was started without a certificate")]
    NoCertificate,
    /// The listed live members have no certificate.
    #[error("{} live members have no certificate yet:{}", .0.len(), some_of(.0))]
    Missing(Vec<NodeId>),
}

impl<R> Builder<R> {
    /// Adds a secret that the node accepts from its start, as if it were
    /// [installed](Security::install). A node that starts during a key rotation needs both the old
    /// and the new secret.
    #[must_use]
    pub fn also_accept(mut self, secret: Secret) -> Self {
        self.encryption.also_accepted.push(secret);
        self
    }

    /// Sets a file in which this node alone stores its keys, so that a restart loses no step of a
    /// key rotation. The node writes it with mode 600 before each change, and the change fails if
    /// the write does. Simulated programs ignore it, and other simulated nodes must not use it.
    ///
    /// If the file exists, the node starts with the keys in it. A key that the node has
    /// [removed](Security::remove) never returns, even if this builder has its secret. Any other
    /// new secret of [`Builder::also_accept`] is added. A new [`Builder::secret`] replaces the
    /// file's keys, which lets a node rejoin after it has missed a whole rotation, or had a wrong
    /// secret.
    ///
    /// If a node has no keyring file and must restart before the old key is removed, start it with
    /// both secrets: the old one in `Builder::secret`, and the new one in `Builder::also_accept`.
    /// Then repeat the completed steps of the rotation on that node, because it has forgotten them.
    ///
    /// On Windows, and on a file system that cannot sync directories, a power cut can undo the last
    /// change.
    #[must_use]
    pub fn keyring_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.encryption.keyring_file = Some(path.into());
        self
    }
}

impl Security<'_> {
    /// Returns the key that the node announces. The node encrypts with it unless a peer announces
    /// another one.
    pub fn key_in_use(&self) -> KeyId {
        self.keys.key_in_use()
    }

    /// Returns the keys that the node accepts, in order of installation.
    pub fn keys(&self) -> Vec<KeyId> {
        self.keys.keys()
    }

    /// Returns each live member with the key that it announces. Members without a secret are
    /// omitted.
    pub fn peers(&self) -> Vec<(NodeId, KeyId)> {
        let members = self.node.members();
        let members = members.members().iter();
        members.filter_map(|member| Some((member.id, secure::key_of(member)?))).collect()
    }

    /// Returns how many connections were refused since the start, for each reason. Refused
    /// datagrams are counted in [`Stats::seal`](crate::monitoring::Stats::seal).
    pub fn refusals(&self) -> BTreeMap<RefusalReason, u64> {
        self.keys.refusals()
    }

    /// Returns the mode, which says whether the node accepts peers that do not encrypt.
    pub fn mode(&self) -> SecurityMode {
        self.keys.mode()
    }

    /// Returns the live members that do not encrypt with a key that this node has. The node talks
    /// to them in plaintext while its mode is [`SecurityMode::Transitional`].
    pub fn in_clear(&self) -> Vec<NodeId> {
        let members = self.node.members();
        let ids = members.members().iter().map(|member| member.id);
        ids.filter(|id| self.keys.encrypts(*id) != Some(true)).collect()
    }

    /// Switches to [`SecurityMode::Required`], so that the node refuses plaintext from now on. This
    /// is the last step of giving a running cluster a secret. Plaintext connections close
    /// gracefully.
    ///
    /// # Errors
    /// [`RequireError`]: some live members do not encrypt yet.
    pub fn require(&self) -> Result<(), RequireError> {
        match self.in_clear() {
            users if users.is_empty() => {
                self.require_anyway();
                Ok(())
            }
            users => Err(RequireError(users)),
        }
    }

    /// Refuses plaintext like [`Security::require`], even if live members do not encrypt yet. Those
    /// members are cut off from this node.
    pub fn require_anyway(&self) {
        if self.mode() == SecurityMode::Required {
            return;
        }
        self.keys.require();
        let local = self.node.id();
        tracing::info!(target: "chinwag::security", %local, "nobody is heard who does not encrypt");
        // Shut out the peers of plaintext connections (docs/protocol.md §2.10.5).
        self.node.shared().check_connections();
    }

    /// Returns the live members that announce no certificate. While this node is
    /// [transitional](crate::security::Certificates::transitional), the secret authenticates
    /// connections with them.
    pub fn uncertified(&self) -> Vec<NodeId> {
        let members = self.node.members();
        let members = members.members().iter().filter(|member| !secure::has_certificate(member));
        members.map(|member| member.id).collect()
    }

    /// Requires a certificate on every connection from now on. This is the last step of giving a
    /// running cluster certificates. Connections without one close gracefully.
    ///
    /// # Errors
    /// [`RequireCertificatesError`]: this node or some live members have no certificate yet.
    pub fn require_certificates(&self) -> Result<(), RequireCertificatesError> {
        if self.keys.certified() == Certified::Nobody {
            return Err(RequireCertificatesError::NoCertificate);
        }
        match self.uncertified() {
            members if members.is_empty() => {
                self.require_certificates_anyway();
                Ok(())
            }
            members => Err(RequireCertificatesError::Missing(members)),
        }
    }

    /// Requires certificates like [`Security::require_certificates`], even if live members have
    /// none. Those members are cut off from this node. Does nothing if this node has no
    /// certificate.
    pub fn require_certificates_anyway(&self) {
        if self.keys.certified() != Certified::Partly {
            return;
        }
        self.keys.require_certificates();
        let local = self.node.id();
        tracing::info!(
            target: "chinwag::security", %local, "connections rest on certificates from now on"
        );
        // Both membership and open connections apply the stricter rule (docs/protocol.md §5.14.7).
        self.node.shared().membership(|membership| membership.set_certified(Certified::All));
        self.node.shared().check_connections();
    }

    /// Adds `secret` to the accepted keys, and returns its key id. A secret has the same key id on
    /// every member. Installing it twice changes nothing.
    ///
    /// # Errors
    /// [`KeyError::Full`], [`KeyError::Unsaved`].
    pub fn install(&self, secret: &Secret) -> Result<KeyId, KeyError> {
        let id = self.keys.install(secret)?;
        self.log("installed", id);
        Ok(id)
    }

    /// Encrypts with the key `id` from now on. Install it on every member first. A member that
    /// announces another key of this node's keyring can still read this node's traffic, until that
    /// key is removed.
    ///
    /// New calls go over new connections, unless the node requires certificates. Open calls and
    /// streams go on until the old key is removed.
    ///
    /// # Errors
    /// [`KeyError::Unknown`], [`KeyError::Unsaved`].
    pub fn use_key(&self, id: KeyId) -> Result<(), KeyError> {
        self.change(|keys| keys.use_key(id))?;
        // This fails only while the node leaves, when announcing the key no longer matters.
        let _said = self.node.set_metadata_entry(KEY_ID_KEY, &id.to_string());
        self.log("used from now on", id);
        Ok(())
    }

    /// Stops accepting the key `id`. A peer that has connected with it can begin no further call,
    /// and its open calls have `drain_timeout` to end.
    ///
    /// # Errors
    /// [`RemoveKeyError`], for example while a live member uses the key. Members that are down are
    /// not checked: one that returns with only this key is refused.
    pub fn remove(&self, id: KeyId) -> Result<(), RemoveKeyError> {
        let peers = self.peers();
        let users: Vec<NodeId> =
            peers.into_iter().filter(|(_, key)| *key == id).map(|(peer, _)| peer).collect();
        if !users.is_empty() && id != self.key_in_use() {
            return Err(RemoveKeyError::StillUsed(id, users));
        }
        self.remove_anyway(id).map_err(RemoveKeyError::Key)
    }

    /// Removes a key like [`Security::remove`], even if live members use it. Those members are cut
    /// off from this node.
    ///
    /// # Errors
    /// [`KeyError::Unknown`], [`KeyError::InUse`], [`KeyError::Unsaved`].
    pub fn remove_anyway(&self, id: KeyId) -> Result<(), KeyError> {
        self.keys.remove(id)?;
        self.log("removed", id);
        self.node.shared().check_connections();
        Ok(())
    }

    /// Reloads the node's certificate files, and returns whether anything has changed. Call it
    /// after replacing the files, or every minute. If they are invalid, the previous certificates
    /// stay in use.
    ///
    /// With a new certificate, new calls go over new connections. Open calls and streams go on for
    /// as long as the certificates of their connection are trusted. A peer that is no longer
    /// trusted begins no further call, and its open calls have `drain_timeout` to end.
    ///
    /// # Errors
    /// [`CertificateFault`].
    pub fn reload_certificates(&self) -> Result<bool, CertificateFault> {
        // Open connections are checked against the new files (docs/protocol.md §5.14.4).
        self.change(secure::Security::reload_certificates)
    }

    /// Runs `change` on the keys, and returns its result. If the node now presents another key or
    /// certificate, retires all connections, so that the next call dials again (docs/protocol.md
    /// §5.13.5). Otherwise has each connection check that its peer is still trusted.
    fn change<T>(&self, change: impl FnOnce(&secure::Security) -> T) -> T {
        let shared = self.node.shared();
        let before = self.keys.renewals();
        let changed = change(self.keys);
        if self.keys.renewals() == before {
            shared.check_connections();
        } else {
            shared.links.all().iter().for_each(|link| link.retire());
        }
        changed
    }

    fn log(&self, what: &str, key: KeyId) {
        let local = self.node.id();
        tracing::info!(target: "chinwag::security", %local, %key, "a key is {what}");
    }
}

impl fmt::Debug for Security<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Security")
            .field("key_in_use", &self.key_in_use())
            .field("keys", &self.keys())
            .finish_non_exhaustive()
    }
}

fn some_of(ids: &[NodeId]) -> String {
    let some: String = ids.iter().take(8).map(|id| format!(" {id}")).collect();
    some + if ids.len() > 8 { ", and others" } else { "" }
}
