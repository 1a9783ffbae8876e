//! The operator restores one volume from a snapshot, although the guide says to start empty.

use chinwag_store::Key;

use super::{LONG, Operator};
use crate::cluster::contents;
use crate::deployment::{End, id_of};

impl Operator {
    /// Takes a snapshot of the disk of `host`, and restarts the host on it once a key of the
    /// snapshot is deleted and purged.
    pub(super) async fn restore_volume(&self, host: u32, end: End) {
        let deployment = &self.deployment;
        // No user writes this key.
        let key = u64::from(self.probes.replace(self.probes.get() + 1) + 1) << 40;
        let place = ("k".to_owned(), Key::from(key));
        let holds = |host: u32| contents(&deployment.disks.of(id_of(host))).contains_key(&place);

        deployment.within(2 * LONG, || self.is_whole()).await;
        self.write_on(host, key, false).await;
        self.note(&format!("snapshot of {host}"));
        let snapshot = deployment.disks.snapshot(id_of(host));

        self.write_on(host, key, true).await;
        let is_purged = async || match self.replicas.borrow().iter().copied().any(holds) {
            true => Err("purges stay blocked"),
            false => Ok(()),
        };
        self.retrying(3 * LONG, is_purged).await.unwrap_or_else(|why| self.fail(why));

        self.site_users.note_disorder();
        self.stop(&[host], end).await;
        self.note(&format!("restore {host}"));
        self.destroy(host);
        deployment.disks.restore(id_of(host), snapshot);
        self.start(&[host]).await;
    }

    /// Writes or deletes `key` on `host`, and repeats that through the faults.
    async fn write_on(&self, host: u32, key: u64, is_delete: bool) {
        let write = async || {
            let store = self.deployment.running(host).ok_or("the host is down")?;
            let keyspace = store.keyspace("k").expect("a name");
            let round = self.probes.replace(self.probes.get() + 1);
            self.users.write(&keyspace, (key, host, round), is_delete).await
        };
        self.retrying(2 * LONG, write).await.unwrap_or_else(|why| self.fail(&why));
    }
}
