//! datacake's store with its in-memory test storage. Its crate has no durable storage.

use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::time::Duration;

use chinwag_benches::store::{Fault, LOOK_EVERY, PATIENCE, Replicas, Row, VALUE};
use chinwag_benches::table::Role;
use datacake_eventual_consistency::test_utils::MemStore;
use datacake_eventual_consistency::{
    EventuallyConsistentStore, EventuallyConsistentStoreExtension, ReplicatorKeyspaceHandle,
};
use datacake_node::{
    ConnectionConfig, Consistency, DCAwareSelector, DatacakeNode, DatacakeNodeBuilder,
};

/// The row of the bench `store`.
pub const PEERS: &[Row] = &[Row::of::<Datacake>(Role::Peer)];

const KEYSPACE: &str = "bench";

struct Datacake {
    nodes: Vec<(DatacakeNode, EventuallyConsistentStore<MemStore>)>,
    keyspace: ReplicatorKeyspaceHandle<MemStore>,
}

impl Replicas for Datacake {
    const NAME: &'static str = "datacake, in memory";
    const IS_DURABLE: bool = false;

    async fn start() -> Result<Self, Fault> {
        // datacake does not report its bound ports, so pick free ones first.
        let free = [(); 3].map(|()| std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)));
        let mut addrs: Vec<SocketAddr> = Vec::new();
        for listener in &free {
            addrs.push(listener.as_ref().map_err(ToString::to_string)?.local_addr()?);
        }
        drop(free);
        let mut nodes = Vec::new();
        for (id, &addr) in (1..).zip(&addrs) {
            let seeds = addrs.iter().filter(|other| **other != addr).map(ToString::to_string);
            let config = ConnectionConfig::new(addr, addr, seeds);
            let node = DatacakeNodeBuilder::<DCAwareSelector>::new(id, config)
                .with_cluster_id("bench")
                .connect()
                .await?;
            // datacake's test feature repairs every second. Use its production default of an hour.
            let extension = EventuallyConsistentStoreExtension::new(MemStore::default())
                .with_repair_interval(Duration::from_hours(1));
            let store = node.add_extension(extension).await.map_err(|error| error.to_string())?;
            nodes.push((node, store));
        }
        for (node, _) in &nodes {
            node.wait_for_nodes([1, 2, 3], PATIENCE).await?;
        }
        let keyspace = nodes[0].1.handle_with_keyspace(KEYSPACE);
        let replicas = Self { nodes, keyspace };
        replicas.settle().await?;
        Ok(replicas)
    }

    async fn put_many(&self, keys: Range<u64>) -> Result<(), Fault> {
        let documents = keys.map(|key| (key, VALUE.to_vec()));
        self.keyspace
            .put_many(documents, Consistency::All)
            .await
            .map_err(|error| error.to_string().into())
    }

    async fn put(&self, key: u64) -> Result<(), Fault> {
        self.keyspace
            .put(key, VALUE.to_vec(), Consistency::All)
            .await
            .map_err(|error| error.to_string().into())
    }

    async fn held(&self, keys: u64) -> Result<u64, Fault> {
        let mut least = u64::MAX;
        for (_, store) in &self.nodes {
            let held = store.handle().get_many(KEYSPACE, 0..keys).await?.count();
            least = least.min(held as u64);
        }
        Ok(least)
    }

    async fn stop(self) {
        for (node, store) in self.nodes {
            drop(store);
            node.shutdown().await;
        }
    }
}

impl Datacake {
    /// Waits until `All` selects both other nodes. datacake's selector learns of members slightly
    /// later than its watchers.
    async fn settle(&self) -> Result<(), Fault> {
        let begun = tokio::time::Instant::now();
        while self.nodes[0]
            .0
            .select_nodes(Consistency::All)
            .await
            .map_err(|error| error.to_string())?
            .len()
            < 2
        {
            if begun.elapsed() > PATIENCE {
                return Err("the replicas do not find each other".into());
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Ok(())
    }
}
