//! An operator's mistakes with backups and recoveries. Each begins in a group without faults.

use std::assert_matches;
use std::sync::atomic::Ordering::SeqCst;

use chinwag::monitoring::Health;
use chinwag_openraft::BackupError;
use chinwag_sim::{millis, secs};

use super::fleet::{HOSTS, Handle, either};
use super::{RECOVERED, Story};
use crate::group::{FILE, host, id, is_ready, limit_batches};

const BACKUP: &str = "data/backup";

impl Story {
    pub(super) async fn make_a_mistake(&mut self) {
        let voters = self.settle().await;
        match self.world.choose(6) {
            0 => self.damage_a_backup(voters[0]).await,
            1 => self.recover_on_several_hosts(voters[0]).await,
            2 => self.recover_beside_the_old_leader().await,
            _ => self.trust_a_replica_that_was_away(voters[0]).await,
        }
    }

    /// Takes a backup on a replica that missed writes and has received only some entries since.
    /// While it was down, the replica may have lost its file or been removed from the voters.
    async fn trust_a_replica_that_was_away(&mut self, away: u32) {
        let (world, way) = (self.world.clone(), self.world.choose(3));
        self.fleet.kill([away]).await;
        if way == 1 {
            self.fleet.wipe(away);
        } else if way == 2 {
            self.voters = (0..HOSTS).filter(|&host| host != away).map(id).collect();
            self.set_voters((away + 1) % HOSTS).await;
        }
        for _ in 0..=world.choose(4) {
            self.write().await;
            world.run_for(millis(world.choose(60).into())).await;
        }
        let batches = limit_batches(&world.start(away).await, world.choose(4));
        for _ in 0..=world.choose(20) {
            world.run_for(millis(50)).await;
            let applied = self.fleet.oracle.facts().applied.get(&away).cloned().unwrap_or_default();
            let is_wrong = way != 2 && is_ready(&world, away) && !self.is_whole(&applied);
            assert!(!is_wrong, "host {away} is ready with only {applied:?}");
        }
        match self.whole_backup(away).await {
            Ok(_) => return assert!(way != 2, "a removed voter has given a backup"),
            Err(BackupError::NotAVoter { .. }) if way == 2 => {}
            Err(BackupError::Behind { .. } | BackupError::Empty | BackupError::NoReplica) => {}
            Err(error) => panic!("no backup on host {away}: {error}"),
        }
        batches.store(u32::MAX, SeqCst);
        self.voters.insert(id(away));
        self.settle().await;
        self.whole_backup(away).await.expect("it is ready");
    }

    async fn damage_a_backup(&mut self, host: u32) {
        let mut bytes = self.whole_backup(host).await.expect("it is ready");
        let used = Vec::from_iter((0..bytes.len()).filter(|&at| at < 320 || bytes[at] != 0));
        let at = used[self.world.choose(used.len().try_into().expect("small")) as usize];
        bytes[at] ^= 1 << self.world.choose(8);
        self.world.disk(host).write(BACKUP, bytes).expect("written");
        match self.recover_file(host, BACKUP).await {
            Ok(history) => assert!(self.is_whole(&history), "byte {at} has made it {history:?}"),
            Err(error) => assert_matches!(error, BackupError::BadSource { .. }, "{error}"),
        }
    }

    async fn recover_on_several_hosts(&mut self, source: u32) {
        let backup = self.whole_backup(source).await.expect("it is ready");
        self.fleet.kill(0..HOSTS).await;
        let hosts = &self.shuffled((0..HOSTS).collect())[..2 + self.world.choose(3) as usize];
        for &host in hosts {
            self.restore(host, &backup).await;
            self.world.run_for(millis(self.world.choose(1_000).into())).await;
        }
        self.world.calm().converges_within(secs(60)).await;
        self.world.run_for(secs(4)).await;
        for &host in hosts {
            let health = self.world.node(host).expect("it runs").readiness().health;
            assert_eq!(health, Health::Failed, "host {host} has not noticed the other groups");
        }
    }

    async fn recover_beside_the_old_leader(&mut self) {
        let old = host(self.fleet.settle(&self.voters).await.leader);
        let backup = self.whole_backup(old).await.expect("it leads");
        let new = self.shuffled((0..HOSTS).filter(|&host| host != old).collect());
        self.world.now_goes_wrong().partition([old], new.clone());
        self.fleet.kill(new.clone()).await;
        let settings = self.fleet.plan().settings.may_found(false);
        self.fleet.plan().settings = settings;
        self.restore(new[0], &backup).await;
        for &host in &new[1..] {
            self.fleet.wipe(host);
            self.world.start(host).await;
        }
        self.world.run_for(millis(100)).await;
        self.voters = new.iter().copied().map(id).collect();
        self.set_voters(new[1]).await;
        self.world.run_for(millis(500 + u64::from(self.world.choose(3_000)))).await;
        self.world.calm().converges_within(secs(60)).await;
        for _ in 0..20 {
            self.world.run_for(millis(250)).await;
            assert!(new.iter().all(|&host| is_ready(&self.world, host)), "host {old} does harm");
        }
    }

    async fn set_voters(&self, asking: u32) {
        let (handle, voters) = (self.fleet.on(asking).expect("it runs"), self.voters.clone());
        either!(handle, it => it.timeout(secs(60)).set_voters(voters).await).expect("changed");
    }

    /// Takes a backup on `host`, checks that it has every acknowledged write, and returns its
    /// bytes.
    async fn whole_backup(&self, host: u32) -> Result<Vec<u8>, BackupError> {
        let (handle, disk) = (self.fleet.on(host).expect("it runs"), self.world.disk(host));
        either!(handle, group => group.backup(BACKUP).await)?;
        let history = self.recover_file(host, BACKUP).await.expect("it is recovered");
        assert!(self.is_whole(&history), "the backup of host {host} has only {history:?}");
        disk.remove_file(RECOVERED).expect("removed");
        Ok(disk.read(BACKUP).expect("read"))
    }

    /// Starts `host` as the only voter of a group that is recovered from `backup`.
    async fn restore(&self, host: u32, backup: &[u8]) {
        self.fleet.wipe(host);
        self.world.disk(host).write(BACKUP, backup).expect("written");
        self.recover_file(host, BACKUP).await.expect("it is recovered");
        self.world.disk(host).rename(RECOVERED, FILE).expect("renamed");
        self.start(host).await;
    }

    fn is_whole(&self, history: &[u64]) -> bool {
        self.fleet.oracle.facts().acknowledged.keys().all(|id| history.contains(id))
    }
}
