//! Chooses how dialled and accepted connections are protected: by certificate, by the secret, or
//! not at all. There is a choice only while a cluster is in transition (`docs/protocol.md` §2.10,
//! §5.14.5).

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use chinwag_core::id::NodeId;
use chinwag_core::membership::Certified;
use chinwag_core::rpc::Distrust;
use chinwag_core::seal::Mode;
use rustls::pki_types::CertificateDer;
use webpki::KeyUsage;

use super::Security;
use super::certificates::unix_time;
use super::identity::is_raw_key;
use super::refusal::RefusalReason;
use super::stream::TlsStream;
use super::transition::{Basis, Opening};
use crate::base::proof::{Proof, Proved};
use crate::base::runtime::{BoxFuture, Stream};
use crate::base::sync::lock;

impl Security {
    /// Returns a number that rises after every change that can withdraw trust from a peer.
    pub(crate) fn trust_changes(&self) -> u64 {
        self.trust_changes.load(Ordering::SeqCst)
    }

    /// Returns a number that rises whenever the node starts to present another key or certificate.
    pub(crate) fn renewals(&self) -> u64 {
        self.renewals.load(Ordering::SeqCst)
    }

    /// Returns the proof that this node shows to peers that accept its best credentials.
    pub(crate) fn own_proof(&self) -> Proof {
        self.set_up.load().trust.as_ref().map_or(Proof::Secret, |trust| trust.proof)
    }

    /// Returns the credentials that the peer of `stream` has shown, or `None` if they are of no
    /// known kind. The handshake must be complete.
    pub(crate) fn proved(&self, stream: &dyn Stream) -> Option<Proved> {
        let Some(&shown) = stream.peer_credentials().first() else { return Some(Proved::NOTHING) };
        if is_raw_key(shown) {
            return Some(Proved { proof: Proof::Secret, id: None });
        }

        let name = self.set_up.load().tls.checks.as_ref()?.name_of(&shown.into())?;
        Some(Proved { proof: name.proof(), id: Some(name.id()) })
    }

    /// Checks the credentials of the peer of `stream` against the current keys, roots and time
    /// (docs/protocol.md §5.13.6). The handshake must be complete.
    pub(crate) fn check_again(&self, stream: &dyn Stream, is_dialed: bool) -> Result<(), Distrust> {
        let chain: Vec<_> = stream.peer_credentials().into_iter().map(Into::into).collect();
        let [shown, intermediates @ ..]: &[CertificateDer<'_>] = &chain[..] else {
            // The connection is plaintext, which only transitional mode allows (§2.10.5).
            return if self.is_transitional() { Ok(()) } else { Err(Distrust::Other) };
        };

        // The peer of a dialled connection is the TLS server.
        let usage = if is_dialed { KeyUsage::server_auth() } else { KeyUsage::client_auth() };
        let now = unix_time(self.runtime.now().wall.as_nanos());
        let set_up = self.set_up.load();
        let tls = set_up.of(if is_raw_key(shown) { Basis::Secret } else { Basis::Own });
        let Err(error) = tls.verify.check(shown, intermediates, now, usage) else {
            return Ok(());
        };

        let (reason, why) = match RefusalReason::of_certificate(&error) {
            // The peer was checked against the keyring, so its key is no longer in it.
            _ if tls.checks.is_none() => return Err(Distrust::KeyRemoved),
            Some(reason @ RefusalReason::PeerRevoked) => (reason, Distrust::Revoked),
            Some(reason @ RefusalReason::PeerExpired) => (reason, Distrust::Expired),
            _ => return Err(Distrust::Other),
        };
        self.refusals.note(stream.peer_addr().ok(), reason, &reason.explain(&error));
        Err(why)
    }

    /// Returns whether a new connection to `peer` would be better protected than `stream`, or
    /// `None` if no upgrade will ever be possible (docs/protocol.md §2.10.4, §5.14.6). The
    /// handshake must be complete.
    pub(crate) fn can_upgrade(&self, stream: &dyn Stream, peer: NodeId) -> Option<bool> {
        let Some(&shown) = stream.peer_credentials().first() else {
            return Some(!self.bases(Some(peer)).contains(&Basis::Plain));
        };
        let by_secret = self.set_up.load().of_secret.as_ref()?.verify.clone();
        // A raw key never expires, so any time will do.
        by_secret.check(&shown.into(), &[], unix_time(0), KeyUsage::server_auth()).ok()?;
        Some(self.bases(Some(peer)) == [Basis::Own])
    }

    /// Connects to `addr` with the best protection that node `id`, if known, supports. During a
    /// transition, redials with weaker protection if the handshake shows that the peer needs it.
    pub(crate) fn connect(
        self: &Arc<Self>,
        addr: SocketAddr,
        id: Option<NodeId>,
    ) -> BoxFuture<io::Result<Box<dyn Stream>>> {
        let bases = self.bases(id);
        let security = self.clone();
        let mut connecting = self.runtime.connect(addr);

        Box::pin(async move {
            let mut basis = bases[0];
            let mut fallbacks = &bases[1..];
            loop {
                let stream = connecting.await?;
                if basis == Basis::Plain {
                    security.plain.fetch_add(1, Ordering::Relaxed);
                    return Ok(stream);
                }

                // Without a fallback, the handshake can wait for the first read or write.
                let mut tls = security.dial(stream, basis)?.before(fallbacks);
                if fallbacks.is_empty() {
                    return Ok(Box::new(tls) as _);
                }
                let Err(error) = poll_fn(|cx| tls.poll_handshake(cx)).await else {
                    return Ok(Box::new(tls) as _);
                };

                // Redial only if the failure shows that the peer needs one of the fallbacks.
                let is_wanted = |fallback: &Basis| tls.session.wanted() == Some(*fallback);
                let Some(at) = fallbacks.iter().position(is_wanted) else { return Err(error) };
                basis = fallbacks[at];
                fallbacks = &fallbacks[at + 1..];
                connecting = security.runtime.connect(addr);
            }
        })
    }

    /// Returns the kinds of protection to try when dialling node `id`, best first. There are
    /// several only if the peer's capabilities are unknown (docs/protocol.md §2.10.4, §5.14.6).
    fn bases(&self, id: Option<NodeId>) -> &'static [Basis] {
        let encrypts = match self.mode() {
            Mode::Transitional => id.and_then(|id| lock(&self.seal).encrypts(id)),
            _ => Some(true),
        };
        let takes_own = match self.certified() {
            Certified::Nobody | Certified::All => Some(true),
            Certified::Partly => id.and_then(|id| lock(&self.has_certificate).get(&id).copied()),
        };

        // `None` means that it is not known whether the peer encrypts, or takes `Basis::Own`.
        match (encrypts, takes_own) {
            (Some(false), _) => &[Basis::Plain],
            (Some(true), Some(true)) => &[Basis::Own],
            (Some(true), Some(false)) => &[Basis::Secret],
            (Some(true), None) => &[Basis::Own, Basis::Secret],
            (None, Some(true)) => &[Basis::Own, Basis::Plain],
            (None, Some(false)) => &[Basis::Secret, Basis::Plain],
            (None, None) => &[Basis::Own, Basis::Secret, Basis::Plain],
        }
    }

    /// Wraps a dialled stream in client-side TLS, with the credentials that `basis` selects.
    pub(super) fn dial(&self, stream: Box<dyn Stream>, basis: Basis) -> io::Result<TlsStream> {
        Ok(TlsStream::new(stream, self.set_up.load().of(basis).dial()?, self.refusals.clone()))
    }

    /// Wraps an accepted stream in server-side TLS. During a transition, the peer's first bytes
    /// decide which credentials are used, or whether the stream stays plaintext.
    pub(crate) fn accept(&self, stream: Box<dyn Stream>) -> Box<dyn Stream> {
        let set_up = self.set_up.load_full();
        let refusals = self.refusals.clone();
        let takes_plain = self.is_transitional();
        let takes_secret = set_up.of_secret.is_some();
        let over_tls = move |basis, stream| {
            Box::new(TlsStream::new(stream, set_up.of(basis).accept(), refusals)) as Box<dyn Stream>
        };

        // Outside a transition there is no choice, so the peer's first bytes are not awaited.
        if !takes_plain && !takes_secret {
            return over_tls(Basis::Own, stream);
        }

        let plain = self.plain.clone();
        let open = move |basis, stream| {
            if basis != Basis::Plain {
                return over_tls(basis, stream);
            }
            plain.fetch_add(1, Ordering::Relaxed);
            stream
        };
        Box::new(Opening::new(stream, takes_plain, takes_secret, Box::new(open)))
    }
}
