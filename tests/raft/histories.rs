//! A randomized test that tries to lose a write or to mix two histories. The seed chooses among
//! restarts into another version of the command type, slow loading, partitions, changes of the
//! voters, lost files, backups, recoveries and an operator's [`mistakes`].
//! [`Facts`](crate::ledger::Facts) checks every state.

pub(crate) mod fleet;
mod mistakes;

use std::collections::BTreeSet;

use chinwag_openraft::{BackupError, Once, Replicated, Settings};
use chinwag_sim::{World, millis, secs};
use chinwag_tests::cases::{Case, case, check_cases, combine, in_turn};
use chinwag_tests::seeds;

use self::fleet::{Fleet, HOSTS, Handle, either};
use crate::group::{FILE, VOTERS, host, id};
use crate::ledger::{Facts, Ledger, New, Oracle};

/// The file that a recovery writes.
const RECOVERED: &str = "data/new";

/// A file from which the group can be recovered.
struct Source {
    host: u32,
    path: String,
    /// The commands that the file must hold.
    applied: Vec<u64>,
}

struct Story {
    world: World,
    fleet: Fleet,
    /// The voters that the operator has asked for last.
    voters: BTreeSet<u64>,
    backup: Option<Source>,
}

#[derive(Clone)]
struct Setup {
    settings: Settings,
    /// The hosts that begin with the new command type.
    upgraded: BTreeSet<u32>,
    ends_with_mistake: bool,
}

fn setups() -> Vec<Case<Setup>> {
    let snapshots = in_turn("snapshot every", [3, 7, 5_000]);
    let subset = |bits: u32| BTreeSet::from_iter((0..HOSTS).filter(|host| (bits >> host) & 1 == 1));
    let upgrades = in_turn("upgraded", (0..1 << HOSTS).map(subset));
    let endings = [case("a mistake", [0], true), case("no mistake", 1..4, false)];

    let starts = combine(&snapshots, &upgrades, |entries, upgraded| (entries, upgraded));
    combine(&starts, &endings, |(entries, upgraded), ends_with_mistake| Setup {
        settings: Settings::default().may_found(true).snapshot_every(entries),
        upgraded,
        ends_with_mistake,
    })
}

#[test]
#[ignore = "slow"]
fn no_write_is_lost_and_no_histories_mix() {
    check_cases(seeds!(quick: 16, whole: 200), &setups(), |world, setup| async move {
        let fleet = Fleet::start(&world, setup.settings, setup.upgraded).await;
        let mut story = Story { world: world.clone(), fleet, voters: VOTERS.into(), backup: None };
        story.write().await;
        if world.choose(5) == 4 {
            story.lose_two_files().await;
            story.recover().await;
        } else {
            for step in 0..3 {
                story.write_meanwhile();
                story.step(step).await;
            }
        }
        story.check_all_writes().await;
        if setup.ends_with_mistake {
            story.make_a_mistake().await;
        }
    });
}

impl Story {
    async fn step(&mut self, number: u32) {
        let (world, victim) = (self.world.clone(), self.world.choose(HOSTS));
        let time = millis([5, 300, 4_000][world.choose(3) as usize]);
        match world.choose(8) {
            0 | 1 => {
                world.note("a restart, perhaps into the other version");
                world.now_goes_wrong().crash(victim);
                world.run_for(time / 4).await;
                self.start(victim).await;
            }
            2 => {
                let others = (0..HOSTS).filter(|&host| host != victim);
                world.now_goes_wrong().lasting(time).partition([victim], others);
                world.run_for(time * 3 / 4).await;
            }
            3 => self.change_voters().await,
            4 | 5 => self.lose_one_file().await,
            6 => self.take_backup(victim, number).await,
            _ => {
                if world.choose(2) == 1 {
                    self.take_backup(victim, number).await;
                    self.write().await;
                }
                self.recover().await;
            }
        }
    }

    /// Starts `host` with a random program version and a random load time.
    async fn start(&self, host: u32) {
        let (is_new, is_slow) = (self.world.choose(2) == 1, self.world.choose(2) == 1);
        {
            let mut plan = self.fleet.plan();
            _ = if is_new { plan.upgraded.insert(host) } else { plan.upgraded.remove(&host) };
            plan.load_time = millis(if is_slow { 2_500 } else { 0 });
        }
        self.world.start(host).await;
        self.fleet.plan().load_time = millis(0);
    }

    /// Writes a command and waits for the result, which may be a failure.
    async fn write(&mut self) {
        if let Some((_, handle)) = self.fleet.any() {
            let _may_fail = self.fleet.write(handle).await;
        }
    }

    /// Starts two writes in the background, so that they overlap with the next step.
    fn write_meanwhile(&mut self) {
        for delay_max in [3, 500] {
            let Some((node, handle)) = self.fleet.any() else { return };
            let (write, delay) = (self.fleet.write(handle), self.world.choose(delay_max));
            let delay = node.runtime().sleep(millis(delay.into()));
            node.spawn(async move {
                delay.await;
                let _may_fail = write.await;
            });
        }
    }

    async fn change_voters(&mut self) {
        let left_out = u64::from(self.world.choose(HOSTS + 1));
        self.voters = (1..=u64::from(HOSTS)).filter(|&id| id != left_out).collect();
        let Some((node, handle)) = self.fleet.any() else { return };
        let voters = self.voters.clone();
        node.spawn(async move {
            let _may_fail = either!(handle, it => it.timeout(secs(2)).set_voters(voters).await);
        });
        self.world.run_for(millis(self.world.choose(20).into())).await;
    }

    /// Waits until every replica has joined the group. Returns the voters' hosts in random order.
    async fn settle(&self) -> Vec<u32> {
        self.fleet.settle(&self.voters).await;
        // An empty replica that is no voter asks for its admission at least this often.
        self.world.run_for(millis(600)).await;
        self.shuffled(self.voters.iter().map(|&id| host(id)).collect())
    }

    fn shuffled(&self, mut hosts: Vec<u32>) -> Vec<u32> {
        for end in (1..u32::try_from(hosts.len()).expect("few")).rev() {
            hosts.swap(end as usize, self.world.choose(end + 1) as usize);
        }
        hosts
    }

    /// One voter misses a write, and another one loses its file, alone or while all are down.
    async fn lose_one_file(&mut self) {
        let voters = self.settle().await;
        let (stale, emptied) = (voters[0], voters[1]);
        self.world.note(&format!("host {stale} misses a write, and host {emptied} loses its file"));
        self.fleet.kill([stale]).await;
        self.write().await;
        let is_outage = self.world.choose(4) > 0;
        self.fleet.kill((0..HOSTS).filter(|&host| is_outage || host == emptied)).await;
        self.fleet.wipe(emptied);
        let mut order = self.shuffled(voters);
        let last = order.pop().expect("several");
        for host in order {
            self.start(host).await;
        }
        self.world.run_for(secs(3 * u64::from(self.world.choose(2)))).await;
        self.write().await;
        self.start(last).await;
    }

    /// Two of the three voters lose their files. If the third starts without its file too, they
    /// found a second group, which meets that file later.
    async fn lose_two_files(&mut self) {
        let voters = self.settle().await;
        self.write().await;
        self.world.note(&format!("only host {} keeps its file", voters[0]));
        self.fleet.kill(0..HOSTS).await;
        let file = self.world.disk(voters[0]).read(FILE).expect("read");
        let on_file =
            self.fleet.oracle.facts().on_file.get(&voters[0]).cloned().unwrap_or_default();

        let splits = self.world.choose(4) > 0;
        self.fleet.oracle.facts().may_have_split = splits;
        for &host in &voters[usize::from(!splits)..] {
            self.fleet.wipe(host);
            self.world.start(host).await;
        }
        self.world.run_for(millis(self.world.choose(3_000).into())).await;
        for _ in 0..self.world.choose(5) {
            self.write().await;
        }

        self.fleet.kill([voters[0]]).await;
        self.world.disk(voters[0]).write(FILE, file).expect("written");
        self.fleet.oracle.facts().on_file.insert(voters[0], on_file);
        self.start(voters[0]).await;
        self.world.run_for(secs(3)).await;
        self.write().await;
    }

    async fn take_backup(&mut self, host: u32, number: u32) {
        let Some(handle) = self.fleet.on(host) else { return };
        let applied = self.fleet.oracle.facts().applied.get(&host).cloned().unwrap_or_default();
        let path = format!("data/backup.{number}");
        let acknowledged = self.fleet.oracle.facts().acknowledged.clone();
        match either!(handle, group => group.backup(&path).await) {
            Ok(_) => {
                let history = self.recover_file(host, &path).await.expect("it is recovered");
                self.world.disk(host).remove_file(RECOVERED).expect("removed");
                let is_whole = acknowledged.keys().all(|id| history.contains(id));
                assert!(is_whole, "the backup of host {host} has only {history:?}");
                self.backup = Some(Source { host, path, applied });
            }
            Err(BackupError::Empty | BackupError::NoReplica) if applied.is_empty() => {}
            // Faults can cause these refusals. `mistakes` checks them in a group without faults.
            Err(BackupError::Behind { .. } | BackupError::NotAVoter { .. }) => {}
            Err(BackupError::NoMajority) => {}
            Err(error) => panic!("no backup on host {host}: {error}"),
        }
    }

    /// Recovers the group as the guide describes, from the latest backup or else a replica's file.
    async fn recover(&mut self) {
        self.fleet.kill(0..HOSTS).await;
        let backup = self.backup.take();
        let survivor = || {
            let mut files = self.fleet.oracle.facts().on_file.clone();
            files.retain(|_, applied| !applied.is_empty());
            let hosts = self.shuffled(files.keys().copied().collect());
            let (host, applied) = files.remove_entry(hosts.first()?)?;
            Some(Source { host, path: FILE.into(), applied })
        };
        let Some(Source { host, path, applied }) = backup.or_else(survivor) else {
            return;
        };
        self.world.note(&format!("the group is recovered from {path} on host {host}"));
        let history = self.recover_file(host, &path).await.expect("it is recovered");
        assert!(history.starts_with(&applied), "{history:?} was recovered from {applied:?}");

        (0..HOSTS).for_each(|host| self.fleet.wipe(host));
        self.world.disk(host).rename(RECOVERED, FILE).expect("renamed");
        let mut facts = Facts::default();
        (facts.acknowledged, facts.history) = (history.iter().copied().zip(0..).collect(), history);
        *self.fleet.oracle.facts() = facts;
        let settings = self.fleet.plan().settings.may_found(false);
        self.fleet.plan().settings = settings;
        self.fleet.settle(&self.voters).await;
    }

    /// Recovers the file `path` on `host` into [`RECOVERED`], and returns its commands.
    async fn recover_file(&self, host: u32, path: &str) -> Result<Vec<u64>, BackupError> {
        // A recovery also applies uncommitted entries, so this state needs a separate oracle.
        let (disk, scratch) = (self.world.disk(host), Oracle::default());
        let state = Once::new(Ledger::<New>::new(host, &scratch));
        let seed = u64::from(self.world.choose(1 << 30) + host);
        Replicated::recover_simulated(&disk, path, RECOVERED, id(host), state, seed).await?;
        Ok(scratch.facts().history.clone())
    }

    /// Checks that the group works again without help, and has every acknowledged write.
    async fn check_all_writes(&mut self) {
        self.fleet.settle(&self.voters).await;
        let handle = self.fleet.on(0).expect("it runs");
        self.fleet.write(handle.clone()).await.expect("all run");
        let acknowledged = self.fleet.oracle.facts().acknowledged.clone();
        let ids = either!(handle, group => group.read(()).await).expect("all run");
        for (id, position) in acknowledged {
            assert_eq!(ids.get(position), Some(&id), "a write is lost: {ids:?}");
        }
    }
}
