//! The computation of a node's [`Health`].

use chinwag_core::membership::Snapshot;
use chinwag_core::rpc::Distrust;

use crate::health::node_health::Health;
use crate::node::handle::Node;

/// # Health
impl Node {
    /// Returns whether the node is live and ready, and if not, why. It is cheap, and sends nothing.
    /// [`Node::readiness`] also says whether the extensions can serve.
    ///
    /// ```
    /// # fn example(node: chinwag::Node) -> (u16, String) {
    /// let health = node.health();
    /// let status = if health.is_ready() { 200 } else { 503 };
    /// (status, health.to_string())
    /// # }
    /// ```
    pub fn health(&self) -> Health {
        let standing = self
            .shared()
            .membership(|membership| (membership.is_evicted(), membership.is_cut_off()));
        let (is_evicted, is_cut_off) = standing.unwrap_or_default();
        let view = self.members();
        let security = self.shared().node.security.as_ref();
        let distrust = security.and_then(|security| security.certificate_trouble());

        // Several states can hold at once, and the first of them is reported. For example, an
        // evicted node is also leaving.
        if is_evicted {
            Health::Evicted
        } else if self.shared().node.life.is_closed() {
            Health::Ended
        } else if self.is_leaving() {
            Health::Leaving
        } else if distrust == Some(Distrust::Revoked) || self.is_refused_as_revoked(&view) {
            Health::CertificateRevoked
        } else if distrust == Some(Distrust::Expired) {
            Health::CertificateExpired
        } else if self.shared().conditions.has_failed() {
            Health::Failed
        } else if is_cut_off {
            Health::CutOff
        } else if !view.local().state.is_live() {
            // The node is neither evicted nor leaving, so it has taken itself out of the cluster.
            Health::Quarantined
        } else if self.shared().is_joining() {
            Health::Joining
        } else {
            Health::Ready
        }
    }

    /// Returns whether another member has evicted this node from the cluster ([`Node::evict`]).
    /// [`Node::is_leaving`] is true then too, but is also true during a voluntary leave.
    pub fn is_evicted(&self) -> bool {
        self.shared().membership(|membership| membership.is_evicted()) == Some(true)
    }

    /// Returns whether peers refuse this node's certificate as revoked, and no member is connected.
    /// This detects a revocation that the node's own revocation lists lack. If some member is
    /// connected, the refusing peers' lists may be wrong instead.
    fn is_refused_as_revoked(&self, view: &Snapshot) -> bool {
        let shared = self.shared();
        shared.node.security.as_ref().is_some_and(|security| security.is_refused_as_revoked())
            && !view.members().iter().any(|member| shared.links.is_connected(member.id))
    }
}
