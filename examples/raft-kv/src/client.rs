//! [`Client`]: a guest that finds the group of each key.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::time::Duration;

use chinwag::error::ConnectError;
use chinwag::protocol::id::fnv1a;
use chinwag::protocol::rng::mix;
use chinwag::raft::Replicated;
use chinwag::tokio::Guest;
use raft_kv::Kv;
use tokio::time::Instant;

use crate::{CLUSTER, PATIENCE, Result, SHARDS_KEY, VOTERS};

#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) guest: Guest,
    kv: Replicated<Kv>,
    /// The number of shards, or `None` if the nodes run one group without a number.
    shards: Option<NonZeroU64>,
}

impl Client {
    /// Connects, and learns the number of shards from the nodes. They must agree with each other,
    /// and with `expected` if it is given, because another number would put keys into other groups.
    pub(crate) async fn connect(
        seeds: impl IntoIterator<Item = String>,
        expected: Option<NonZeroU64>,
    ) -> Result<Self> {
        let guest = Guest::builder(seeds).cluster(CLUSTER).connect().await?;
        let mut counts =
            BTreeMap::from_iter(expected.map(|it| (Some(it), "this command".to_owned())));
        for member in guest.members().members() {
            let count = member.metadata.get(SHARDS_KEY).map(str::parse).transpose()?;
            counts.insert(count, format!("node {}", member.id.get()));
        }
        if counts.len() > 1 {
            let counts = counts.iter().map(|(count, holder)| match count {
                Some(count) => format!("{holder} has {count}"),
                None => format!("{holder} has none"),
            });
            return Err(format!("`--shards` differs: {}", Vec::from_iter(counts).join(", ")).into());
        }
        let kv = Replicated::guest(&guest, VOTERS).timeout(PATIENCE);
        Ok(Self { guest, kv, shards: counts.into_keys().next().flatten() })
    }

    /// Connects to a node that may have been started a moment ago, as in a recovery.
    pub(crate) async fn when_listening(seed: &str, expected: Option<NonZeroU64>) -> Result<Self> {
        let began = Instant::now();
        loop {
            match Self::connect([seed.to_owned()], expected).await {
                Err(error)
                    if matches!(error.downcast_ref(), Some(ConnectError::Unreachable(_)))
                        && began.elapsed() < PATIENCE =>
                {
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
                connected => return connected,
            }
        }
    }

    /// Returns the group that holds `key`. The hash is the same in every build, unlike std's.
    pub(crate) fn group_of(&self, key: &str) -> Replicated<Kv> {
        let shard = self.shards.map(|count| mix(fnv1a(key.as_bytes())) % count);
        shard.map_or_else(|| self.kv.clone(), |shard| self.kv.shard(shard))
    }

    /// Returns the group that the flag `--shard` names.
    pub(crate) fn group(&self, shard: Option<u64>) -> Result<Replicated<Kv>> {
        match (shard, self.shards.map(NonZeroU64::get)) {
            (None, None) => Ok(self.kv.clone()),
            (Some(shard), Some(count)) if shard < count => Ok(self.kv.shard(shard)),
            (_, Some(count)) => Err(format!("give a `--shard` from 0 to {}", count - 1).into()),
            (Some(_), None) => Err("the nodes have no shards, so leave `--shard` out".into()),
        }
    }
}
