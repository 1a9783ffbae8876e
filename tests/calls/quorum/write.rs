//! The quorum write of the rustdoc of `FanOut`.

use std::{collections::BTreeMap, sync::Mutex};

use chinwag::{Node, Status, View, message, service};

const REPLICAS: usize = 3;

#[message(name = "put")]
pub(crate) struct Put {
    pub(crate) key: u64,
    pub(crate) value: u64,
    pub(crate) stamp: u64,
}

/// The latest stamp and value of each key.
#[derive(Default)]
pub(crate) struct Replica(pub(crate) Mutex<BTreeMap<u64, (u64, u64)>>);

#[service(name = "replica")]
impl Replica {
    pub(crate) async fn put(&self, put: View<Put>) {
        let new = (put.stamp.to_native(), put.value.to_native());
        let mut entries = self.0.lock().expect("no handler panics");
        let entry = entries.entry(put.key.to_native()).or_insert(new);
        *entry = new.max(*entry);
    }
}

pub(crate) async fn write(node: &Node, key: u64, value: u64) -> Result<(), Status> {
    let members: Vec<_> = node.members().all().map(|member| member.id).collect();
    let majority = members.len().max(REPLICAS) / 2 + 1;

    let put = Put { key, value, stamp: node.clock().now().get() };
    node.fan_out::<Replica>(members).first_and_finish_rest(majority, &put).await?;
    Ok(())
}
