//! The cache of `docs/owners.md`.

use std::collections::BTreeMap;
use std::sync::Mutex;

use chinwag::{Balanced, Status, service};

#[derive(Default)]
pub(crate) struct Cache {
    entries: Mutex<BTreeMap<String, String>>,
}

#[service(name = "cache")]
impl Cache {
    #[method(name = "put", idempotent)]
    async fn put(&self, key: String, value: String) {
        self.entries.lock().expect("no panic").insert(key, value);
    }

    #[method(name = "get", idempotent)]
    async fn get(&self, key: String) -> Option<String> {
        self.entries.lock().expect("no panic").get(&key).cloned()
    }
}

pub(crate) async fn put(cache: &Balanced<Cache>, key: &str, value: String) -> Result<(), Status> {
    CacheClient(cache.by_key(key)).put(key.into(), value).await?;
    Ok(())
}

pub(crate) async fn get(cache: &Balanced<Cache>, key: &str) -> Result<Option<String>, Status> {
    Ok(CacheClient(cache.by_key(key)).get(key.into()).await?.into_owned()?)
}
