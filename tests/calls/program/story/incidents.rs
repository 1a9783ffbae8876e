//! How each [`Incident`] happens, and how it enters the record.

use std::time::Duration;

use chinwag_sim::fault::{Fault, Quality};
use chinwag_sim::{World, millis, secs};
use chinwag_tests::keys::secret;
use futures_util::future::join_all;

use super::{Hang, REDIAL, Story};
use crate::program::load::Load;
use crate::program::op::{GUEST, Host, NODES, ServiceName};
use crate::program::party::Party;
use crate::program::plan::Incident;
use crate::program::record::Trouble;
use crate::program::stage::{Keyring, Stage};

/// More long polls than a connection has slots for short calls.
const POLLS: usize = 1_100;

impl<S: Stage> Story<'_, S> {
    pub(super) async fn happen(&self, incident: Incident) -> Result<(), Hang> {
        let slots = self.plan.few_slots().unwrap_or_default();
        match incident {
            Incident::Rotation => self.rotate().await?,
            Incident::Replacement { host, service, gap } => self.replace(host, service, gap).await,
            Incident::Leave { host } => self.leave(host).await,
            Incident::LeaveWithQueue { host } => {
                join_all(self.spawn((0, host), Load::queue)).await;
                self.stage.sleep(millis(1_100)).await;
                self.leave(host).await;
            }
            Incident::Crash { host, down } => self.crash(host, down).await,
            Incident::Flood { pair, percent } => {
                let per_second = u32::try_from(slots).expect("few") * percent / 100;
                join_all(self.spawn(pair, |load| load.flood(per_second))).await;
            }
            Incident::Batch { pair } => {
                join_all(self.spawn(pair, |load| load.batch(5 * slots))).await;
            }
            Incident::Bulk(bulk) => {
                join_all(self.spawn((bulk.from, bulk.order.to), |load| bulk.run(load))).await;
            }
            Incident::Polls { pair } => {
                join_all((0..POLLS).filter_map(|_| self.spawn(pair, Load::poll))).await;
            }
            Incident::Backlog { to } => {
                let senders = (0..=GUEST).filter_map(|from| self.spawn((from, to), Load::backlog));
                join_all(senders).await;
            }
            Incident::Thin { link: (one, other), bytes_per_second, lasts } => {
                let quality = Quality { bandwidth: Some(bytes_per_second), ..Quality::default() };
                self.impair((one, other), quality, lasts, Trouble::Thin(one, other)).await;
            }
            Incident::Resets { link: (one, other), per_million, lasts } => {
                let quality = Quality { reset: per_million, ..Quality::default() };
                self.impair((one, other), quality, lasts, Trouble::Broken(one, other)).await;
            }
            Incident::Stall { link: (one, other), lasts } => {
                let quality = Quality { no_streams: true, ..Quality::default() };
                self.impair((one, other), quality, lasts, Trouble::Broken(one, other)).await;
            }
            Incident::Partition { host, lasts } => {
                let others = (0..NODES).filter(|&other| other != host);
                self.world().now_goes_wrong().lasting(lasts).partition([host], others.clone());
                others.for_each(|other| _ = self.record.open(Trouble::Broken(host, other)));
                self.stage.sleep(lasts).await;
            }
        }
        Ok(())
    }

    fn world(&self) -> &World {
        self.stage.world().expect("only a simulated plan has faults")
    }

    async fn impair(&self, link: (Host, Host), quality: Quality, lasts: Duration, is: Trouble) {
        let episode = self.record.open(is);
        for (from, to) in [link, (link.1, link.0)] {
            let fault = Fault::Link { from: vec![from], to: vec![to], quality };
            self.world().now_goes_wrong().lasting(lasts).fault(fault);
        }
        self.stage.sleep(lasts).await;
        self.record.close(episode, REDIAL);
    }

    async fn replace(&self, host: Host, service: ServiceName, gap: Duration) {
        let (cast, node) = (self.stage.cast(), self.stage.node(host).expect("it runs"));
        let episode = self.record.open(Trouble::Absent(host, service));
        cast.remove_service(&node, host, service);
        if !gap.is_zero() {
            self.stage.sleep(gap).await;
        }
        cast.add_service(&node, host, self.record.run_on(host), service);
        self.record.close(episode, Duration::ZERO);
    }

    async fn leave(&self, host: Host) {
        let (run, node) = (self.record.run_on(host), self.stage.node(host).expect("it runs"));
        self.record.open(Trouble::Left(run));
        self.record.write(|history, now| history.runs[run].leaving = Some(now));
        node.leave().await.expect("nobody else ends the node");
        self.record.write(|history, now| history.runs[run].left = Some(now));
        node.shutdown().await;
        self.stage.stop(host).await;
        self.stage.start(host).await;
    }

    async fn crash(&self, host: Host, down: Duration) {
        let run = self.record.run_on(host);
        self.record.open(Trouble::Crashed(run));
        self.record.write(|history, now| history.runs[run].crashed = Some(now));
        self.world().now_goes_wrong().crash(host);
        self.stage.sleep(down).await;
        self.stage.start(host).await;
    }

    /// Takes the three steps of `docs/security.md`, each on every process before the next.
    async fn rotate(&self) -> Result<(), Hang> {
        let old = self.stage.cast().keyring().in_use;
        let new = old + 1;
        let install = |party: &Party| party.keys().install(&secret(new)).expect("there is room");
        self.take_step(Keyring { in_use: old, other: Some(new) }, |party| {
            install(party);
            true
        })
        .await?;
        self.take_step(Keyring { in_use: new, other: Some(old) }, |party| {
            party.keys().use_key(install(party)).is_ok()
        })
        .await?;
        self.stage.sleep(if self.plan.is_simulated { secs(3) } else { millis(500) }).await;
        let episode = self.record.open(Trouble::KeyRemoval);
        self.take_step(Keyring { in_use: new, other: None }, |party| {
            let keys = party.keys();
            keys.keys().into_iter().all(|key| key == keys.key_in_use() || keys.remove(key).is_ok())
        })
        .await?;
        self.record.close(episode, Duration::ZERO);
        Ok(())
    }

    /// Sets `keyring` for future processes, and repeats `step` until it succeeds on all running
    /// ones.
    async fn take_step(&self, keyring: Keyring, step: impl Fn(&Party) -> bool) -> Result<(), Hang> {
        *self.stage.cast().keyring() = keyring;
        // Let any process that has read the previous keyring finish its start, so that `step`
        // reaches it too.
        self.stage.sleep(millis(1)).await;
        let parties = || (0..=GUEST).filter_map(|host| self.stage.party(host));
        self.wait_until(|| parties().filter(|party| !step(party)).count() == 0).await
    }
}
