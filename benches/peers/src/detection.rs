//! The failure detectors of other projects.

use chinwag_benches::detection::Kind;
use chinwag_benches::table::Role;

use crate::cluster::{Chitchat, Cluster, Foca, Kinship};

/// The rows of the bench `detection`.
pub const PEERS: &[Kind] = &[
    Kind {
        name: "foca",
        role: Role::Peer,
        nodes_max: u32::MAX,
        has_connections: false,
        start: |nodes, loss, seed| Box::new(Cluster::<Foca>::new(nodes).with_loss(loss, seed)),
    },
    Kind {
        name: "kinship",
        role: Role::Peer,
        nodes_max: u32::MAX,
        has_connections: true,
        start: |nodes, loss, seed| Box::new(Cluster::<Kinship>::new(nodes).with_loss(loss, seed)),
    },
    Kind {
        name: "chitchat",
        role: Role::Peer,
        nodes_max: 256,
        has_connections: false,
        start: |nodes, loss, _| Box::new(Chitchat::with_loss(nodes, false, loss)),
    },
];
