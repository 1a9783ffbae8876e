//! The part of a [`LinkTask`] that learns the peer's credentials, and confines the holder of a
//! guest's certificate (`docs/protocol.md` §5.19).

use chinwag_core::__driver::ConnectionExt;
use chinwag_core::id::NodeId;
use chinwag_core::time::Now;

use super::{Io, LinkTask};
use crate::base::proof::{Proof, Proved};
use crate::base::sync::lock;

impl LinkTask {
    /// Records the peer's credentials. Call it when the first bytes have arrived, and before they
    /// are handled. Disconnects if the peer is not admitted, so that those bytes are discarded.
    #[cold]
    pub(super) fn take_proof(&mut self, now: Now) {
        let Io::Open(stream) = &self.io else { return };
        let proved = match &self.node.security {
            Some(security) => security.proved(&**stream),
            None => Some(Proved::NOTHING),
        };
        let Some(proved) = proved else {
            return self.fail(now, &"its credentials are of no known kind");
        };
        self.link.proof.get_or_init(|| proved.proof);

        if let Proved { proof: Proof::GuestCertificate, id: Some(guest) } = proved {
            self.link.state.lock().machine.confine_guest(&self.node.guest_budget);
            if self.links.admit_guest(now, &self.link, guest).is_err() {
                self.refuse_guest(now, guest);
            }
        }
    }

    /// Closes a connection beyond the guests' share, and warns: the guest sees only that it ends.
    fn refuse_guest(&mut self, now: Now, guest: NodeId) {
        const WHY: &str = "guests have as many connections as they may (`connections_max`)";

        let repeats = lock(&self.links.warned).admit(now.mono, WHY);
        if let Some(repeats) = repeats {
            tracing::warn!(target: "chinwag::link", "guest {guest} is refused: {WHY}{repeats}");
        }
        self.fail(now, &WHY);
    }
}
