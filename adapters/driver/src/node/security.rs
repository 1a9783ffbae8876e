//! [`Security`]: the keys of a cluster, changed while it runs.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use chinwag_core::id::NodeId;
use chinwag_core::membership::Certified;
use chinwag_core::seal::{KEY_ID_KEY, KeyError, KeyId, Mode as SecurityMode};

use crate::base::secure::{self, CertificateFault, RefusalReason, Secret};
use crate::node::builder::Builder;
use crate::node::handle::Node;

/// The keys that a node accepts, and the one it uses. A cluster changes its secret in three steps,
/// each of them on every member before the next one begins, in any order of members: *install* the
/// new secret, *use* its key, *remove* the old key. No call fails meanwhile, and nobody is
/// suspected.
#[derive(Clone, Copy)]
pub struct Security<'a> {
    pub(super) node: &'a Node,
    pub(super) keys: &'a secure::Security,
}

/// Why a key was not removed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RemoveKeyError {
    /// The keyring does not have it, or it is in use here.
    #[error("{0}")]
    Key(#[source] KeyError),
    /// These live members still use it: they would not be heard any more.
    #[error("key {0} is still used by {n} live members:{some}", some = some_of(.1), n = .1.len())]
    StillUsed(KeyId, Vec<NodeId>),
}

/// Why clear text is still heard: these live members do not encrypt with a key that this node has.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{} live members do not encrypt yet:{}", .0.len(), some_of(.0))]
pub struct RequireError(pub Vec<NodeId>);

/// Why connections may still rest on the secret alone.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RequireCertificatesError {
    /// This node has no certificate.
    #[error("the node was started without a certificate")]
    NoCertificate,
    /// These live members have none.
    #[error("{} live members have no certificate yet:{}", .0.len(), some_of(.0))]
    Missing(Vec<NodeId>),
}

impl<R> Builder<R> {
    /// A further secret that the node accepts from its start, as if it were
    /// [installed](Security::install). A node that starts while the cluster changes its
    /// secret is given both.
    #[must_use]
    pub fn also_accept(mut self, secret: Secret) -> Self {
        self.encryption.also_accepted.push(secret);
        self
    }

    /// A file of this node's own, in which it keeps its keys, so that a restart forgets no step of
    /// a rotation. The node writes it with mode 600 before each change; a change that cannot be
    /// written fails. Not for nodes in the simulator.
    ///
    /// Once the file is there, its keys count, and the secrets of this builder only if the node has
    /// never had them: they may have been removed meanwhile. A new secret of
    /// [`Builder::also_accept`] is added. A new [`Builder::secret`] replaces the file's keys, which
    /// is how a node gets back in after it has missed a whole rotation.
    #[must_use]
    pub fn keyring_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.encryption.keyring_file = Some(path.into());
        self
    }
}

impl Security<'_> {
    /// The key that the node announces, and uses unless a peer announces another one.
    pub fn key_in_use(&self) -> KeyId {
        self.keys.key_in_use()
    }

    /// The keys that the node accepts, in the order in which they were installed.
    pub fn keys(&self) -> Vec<KeyId> {
        self.keys.keys()
    }

    /// Which key each live member uses, as it says itself. A member that is not named has no
    /// secret.
    pub fn peers(&self) -> Vec<(NodeId, KeyId)> {
        let members = self.node.members();
        let members = members.members().iter();
        members.filter_map(|member| Some((member.id, secure::key_of(member)?))).collect()
    }

    /// Returns how many connections were refused since the start, for each reason. Refused
    /// datagrams are counted in [`Stats::seal`](crate::Stats::seal).
    pub fn refusals(&self) -> BTreeMap<RefusalReason, u64> {
        self.keys.refusals()
    }

    /// What the node does about others that do not encrypt.
    pub fn mode(&self) -> SecurityMode {
        self.keys.mode()
    }

    /// The live members that do not encrypt with a key that this node has: it speaks to them in
    /// clear as long as it is [`SecurityMode::Transitional`].
    pub fn in_clear(&self) -> Vec<NodeId> {
        let members = self.node.members();
        let ids = members.members().iter().map(|member| member.id);
        ids.filter(|id| self.keys.encrypts(*id) != Some(true)).collect()
    }

    /// Hears nobody from now on who does not encrypt: [`SecurityMode::Required`], the last step of
    /// giving a running cluster a secret. Connections in clear end in good order.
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

    /// [`Security::require`], whoever does not encrypt: they are shut out.
    pub fn require_anyway(&self) {
        if self.mode() == SecurityMode::Required {
            return;
        }
        self.keys.require();
        let local = self.node.id();
        tracing::info!(target: "chinwag::security", %local, "nobody is heard who does not encrypt");
        // docs/protocol.md §2.10.5
        self.node.shared().check_connections();
    }

    /// The live members that have no certificate, as they say themselves. While this node is
    /// [transitional](crate::Certificates::transitional), connections with them rest on the secret.
    pub fn uncertified(&self) -> Vec<NodeId> {
        let members = self.node.members();
        let members = members.members().iter().filter(|member| !secure::has_certificate(member));
        members.map(|member| member.id).collect()
    }

    /// Makes and accepts connections with certificates alone from now on: the last step of giving a
    /// running cluster certificates. Connections without one end in good order.
    ///
    /// # Errors
    /// [`RequireCertificatesError`]: some live members have no certificate yet.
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

    /// [`Security::require_certificates`], whoever has none: they are shut out. Does nothing on a
    /// node that has no certificate itself.
    pub fn require_certificates_anyway(&self) {
        if self.keys.certified() != Certified::Partly {
            return;
        }
        self.keys.require_certificates();
        let local = self.node.id();
        tracing::info!(
            target: "chinwag::security", %local, "connections rest on certificates from now on"
        );
        // docs/protocol.md §5.14.7
        self.node.shared().membership(|it| it.set_certified(Certified::All));
        self.node.shared().check_connections();
    }

    /// Accepts this secret too, from now on, and says what its key is called. The same secret has
    /// the same key id on every member. Installing one twice changes nothing.
    ///
    /// # Errors
    /// [`KeyError::Full`], [`KeyError::Unsaved`].
    pub fn install(&self, secret: &Secret) -> Result<KeyId, KeyError> {
        let id = self.keys.install(secret)?;
        self.log("installed", id);
        Ok(id)
    }

    /// Uses this key from now on. Every member should have it by then. A member that announces
    /// another key of this keyring still hears this node, until that key is removed.
    ///
    /// New calls go over new connections, unless the node requires certificates. Open calls and
    /// streams go on until the old key is removed.
    ///
    /// # Errors
    /// [`KeyError::Unknown`], [`KeyError::Unsaved`].
    pub fn use_key(&self, id: KeyId) -> Result<(), KeyError> {
        self.change(|keys| keys.use_key(id))?;
        // It fails only in a node that is leaving: then it does not matter any more.
        let _said = self.node.set_metadata_entry(KEY_ID_KEY, &id.to_string());
        self.log("used from now on", id);
        Ok(())
    }

    /// Accepts this key no longer. From this moment a peer that has connected with it begins no
    /// further call. Its open calls have `drain_timeout` to end.
    ///
    /// # Errors
    /// [`RemoveKeyError`]: also while a live member uses the key. Members that are away are not
    /// waited for: one that comes back with this key alone is refused.
    pub fn remove(&self, id: KeyId) -> Result<(), RemoveKeyError> {
        let peers = self.peers();
        let users: Vec<NodeId> =
            peers.into_iter().filter(|(_, key)| *key == id).map(|(peer, _)| peer).collect();
        if !users.is_empty() && id != self.key_in_use() {
            return Err(RemoveKeyError::StillUsed(id, users));
        }
        self.remove_anyway(id).map_err(RemoveKeyError::Key)
    }

    /// [`Security::remove`], whoever uses the key: they are shut out.
    ///
    /// # Errors
    /// [`KeyError::Unknown`], [`KeyError::InUse`], [`KeyError::Unsaved`].
    pub fn remove_anyway(&self, id: KeyId) -> Result<(), KeyError> {
        self.keys.remove(id)?;
        self.log("removed", id);
        self.node.shared().check_connections();
        Ok(())
    }

    /// Reads the files of the node's certificates again: to be called when they have been replaced,
    /// or every minute. If they are not good, those from before stay. Returns whether anything has
    /// changed.
    ///
    /// With a new certificate, new calls go over new connections. Open calls and streams go on for
    /// as long as the certificates of their connection are trusted. A peer that is no longer
    /// trusted begins no further call, and its open calls have `drain_timeout` to end.
    ///
    /// # Errors
    /// [`CertificateFault`].
    pub fn reload_certificates(&self) -> Result<bool, CertificateFault> {
        // docs/protocol.md §5.14.4
        self.change(secure::Security::reload_certificates)
    }

    /// Makes a change, and has each connection look at it. If the node shows another key or
    /// certificate afterwards, the very next call dials again (docs/protocol.md §5.13.5).
    fn change<T>(&self, change: impl FnOnce(&secure::Security) -> T) -> T {
        let (shared, before) = (self.node.shared(), self.keys.renewals());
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
