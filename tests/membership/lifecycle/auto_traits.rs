//! The auto traits of public futures, which a private box can take away. The compiler checks them.
#![expect(dead_code, reason = "the functions only have to compile")]

use std::future::ready;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::time::Duration;

use chinwag::cluster::GuestBuilder;
use chinwag::server::Methods;
use chinwag::{Builder, Client, ClusterExtension, Config, Consistency, Node};
use chinwag_leases::{Lease, Leases, Slots};
use chinwag_share::{Registry, RegistryExtension, Topics, TopicsExtension};
use chinwag_sim::{Process, Supervisor, World};
use chinwag_store::operator::{Describe, Operator};
use chinwag_store::{Bytes, Keyspace, MemoryStorage, RedbStorage, Storage, Store, StoreExtension};
use chinwag_tokio::Tokio;

fn is_send(_: impl Send) {}

fn is_send_and_sync(_: impl Send + Sync) {}

fn is_also_unwind_safe(_: impl Send + Sync + UnwindSafe + RefUnwindSafe) {}

fn driver(
    builder: Builder<Tokio>,
    guest: GuestBuilder<Tokio>,
    node: &Node,
    client: &Client<Operator>,
) {
    is_send(builder.start());
    is_send(guest.connect());
    is_send(node.wait_for(|_| true, Duration::ZERO));
    is_send(client.call(&Describe));
    is_send(client.send(&Describe));
}

fn methods<S>(methods: Methods<S>) {
    is_also_unwind_safe(methods);
}

fn store(node: &Node, store: &Store, keyspace: &Keyspace, level: Consistency) {
    is_send(StoreExtension::new(MemoryStorage::new()).init(node));
    is_send(store.forget(1));
    is_send(store.retire());
    is_send(store.catch_up());
    is_send(store.export(Vec::new()));
    is_send(store.import(&[][..], level));
    is_send(keyspace.put("key", "", level));
    is_send(keyspace.put_many([("key", "")], level));
    is_send(keyspace.delete("key", level));
    is_send(keyspace.delete_many(["key"], level));
    is_send(keyspace.get("key", level));
    is_send(keyspace.get_many(["key"], level));
    is_send(keyspace.documents(["key"], level));
    is_send(keyspace.keys(.., 1));
    is_send(keyspace.scan(.., 1));
}

fn storages(redb: &RedbStorage, memory: &MemoryStorage) {
    is_also_unwind_safe(RedbStorage::open(""));
    is_send_and_sync(redb.keyspaces());
    is_send_and_sync(redb.load_mark(""));
    is_send_and_sync(redb.save_mark("", Bytes::new()));
    is_send_and_sync(redb.scan("", None, 1));
    is_send_and_sync(redb.get("", &[]));
    is_send_and_sync(redb.merge("", Vec::new()));
    is_send_and_sync(redb.purge("", &[]));
    is_also_unwind_safe(memory.scan("", None, 1));
    is_also_unwind_safe(memory.get("", &[]));
    is_also_unwind_safe(memory.merge("", Vec::new()));
    is_also_unwind_safe(memory.purge("", &[]));
}

fn leases(node: &Node, leases: &Leases, slots: &Slots, lease: Lease) {
    is_send_and_sync(Leases::voters([1]).init(node));
    is_send_and_sync(leases.ready());
    is_send_and_sync(slots.next());
    is_send(lease.hand_over(&1_u8));
}

fn share(node: &Node, registry: &Registry, topics: &Topics) {
    is_send_and_sync(RegistryExtension::new().init(node));
    is_send_and_sync(TopicsExtension::new().init(node));
    is_send(registry.ready());
    is_send(registry.flush());
    is_send(topics.ready());
    is_send(topics.subscribe::<u8>(""));
    is_send(topics.publish("", &1_u8));
}

fn simulator(world: &World, result: Result<(), u8>) {
    is_send_and_sync(world.cluster(1, move |_| result));
    is_send_and_sync(world.cluster_with(1, Config::lan(), |it, _| it, move |_| result));
    is_send_and_sync(world.cluster_of(1, move |_| ready(result)));
    is_send_and_sync(
        world.processes(1, Supervisor::default(), move |_: Process<()>| ready(result)),
    );
}
