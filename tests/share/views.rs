//! A view in the registry has the fingerprint of its type.

use chinwag::{View, message};
use chinwag_sim::check;

use crate::cluster::Cluster;

#[message]
struct Load {
    calls: u32,
    errors: u32,
}

#[message]
struct Swapped {
    errors: u32,
    calls: u32,
}

#[test]
fn a_member_with_another_layout_does_not_misread_an_entry() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 2).await;
        let load = View::of(&Load { calls: 900, errors: 1 }).expect("it encodes");
        let registry = cluster.at(0).registry;
        registry.set_view("load", &load).expect("there is room");
        registry.set("bare", load.bytes()).expect("there is room");
        registry.flush().await.expect("both run");

        let entry = |key| cluster.at(1).registry.get(key).remove(0);
        assert_eq!(entry("load").view::<Load>().expect("the same layout").calls, 900);
        let refusal = entry("load").view::<Swapped>().expect_err("another layout");
        assert!(refusal.to_string().contains("another layout"), "{refusal}");
        assert_eq!(entry("bare").view::<Swapped>().expect("unchecked").errors, 900);

        // Release 0.2.0 reads a value in this way.
        assert_eq!(chinwag::body::decode::<Load>(entry("load").value).expect("valid").calls, 900);
    });
}
