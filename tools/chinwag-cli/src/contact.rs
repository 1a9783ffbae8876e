//! [`Contact`]: whether the guest's member list is current. A guest keeps its last list while no
//! member answers, and emits no event about that.

use std::time::Duration;

use chinwag_admin::Describe;
use chinwag_tokio::{NodeId, Status};

use crate::session::{GUESTS_SERVICE, Session, is_silence};

/// The pause before each probe.
const PROBE_EVERY: Duration = Duration::from_secs(1);

/// Probes of the members. They need no `Admin`, because a refusal is an answer too.
pub(crate) struct Contact<'a> {
    session: &'a Session,
    /// The only member that is probed for as long as it answers.
    witness: Option<NodeId>,
}

impl<'a> Contact<'a> {
    pub(crate) fn new(session: &'a Session) -> Self {
        let witness = session.guest.members().members().first().map(|member| member.id);
        Self { session, witness }
    }

    /// Waits until contact is lost, and returns the reason. That takes two failed probes, so a
    /// guest has time to move to another member.
    pub(crate) async fn lost(&mut self) -> &'static str {
        loop {
            if self.probe_witness().await {
                continue;
            }
            if let Err(reason) = self.probe_all().await {
                return reason;
            }
        }
    }

    /// Waits until a member answers again, and one sends its list.
    pub(crate) async fn regained(&mut self) {
        while self.probe_all().await.is_err() {}
    }

    async fn probe_witness(&self) -> bool {
        self.session.guest.sleep(PROBE_EVERY).await;
        let Some(witness) = self.witness else { return false };
        self.probe(witness).await.is_ok() && self.has_source()
    }

    async fn probe_all(&mut self) -> Result<(), &'static str> {
        self.session.guest.sleep(PROBE_EVERY).await;
        let answers = self.session.visit(|_| true, |id| self.probe(id)).await;
        let answering = answers.iter().find(|answered| answered.result.is_ok());
        self.witness = answering.map(|answered| answered.member.id);

        match self.witness {
            None => Err("no member answers"),
            Some(_) if self.has_source() => Ok(()),
            Some(_) => Err("no member sends its list of members"),
        }
    }

    async fn probe(&self, id: NodeId) -> Result<(), Status> {
        match self.session.ask(id, &Describe).await {
            Err(status) if is_silence(&status) => Err(status),
            _ => Ok(()),
        }
    }

    /// Returns whether the guest has an open call for the member list.
    fn has_source(&self) -> bool {
        let methods = self.session.guest.stats().methods;
        methods.iter().any(|method| method.service == GUESTS_SERVICE && method.in_flight > 0)
    }
}
