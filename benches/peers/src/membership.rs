//! The membership machines and clusters of other projects.

mod foca;
mod kinship;

use chinwag_benches::membership::{Kind, Make, Peers};
use chinwag_benches::table::Role;

use crate::cluster::{Chitchat, Cluster, Foca, Kinship};

/// The rows of the benches `membership` and `instructions`.
pub const PEERS: Peers = Peers { makes: MAKES, clusters: CLUSTERS };

const MAKES: &[Make] = &[
    // foca has its postcard codec, and socket addresses as identities.
    Make { name: "foca", role: Role::Peer, know: |members| Box::new(foca::Foca::new(members)) },
    // kinship is unencrypted, like the other machines here.
    Make {
        name: "kinship",
        role: Role::Peer,
        know: |members| Box::new(kinship::Kinship::new(members)),
    },
];

const CLUSTERS: &[Kind] = &[
    Kind {
        name: "foca",
        role: Role::Peer,
        nodes_max: u32::MAX,
        settles_for: 120,
        start: |nodes| Box::new(Cluster::<Foca>::new(nodes)),
    },
    Kind {
        name: "kinship",
        role: Role::Peer,
        nodes_max: u32::MAX,
        settles_for: 120,
        start: |nodes| Box::new(Cluster::<Kinship>::new(nodes)),
    },
    Kind {
        name: "chitchat",
        role: Role::Peer,
        nodes_max: 256,
        // chitchat's traffic per second is constant from the start.
        settles_for: 5,
        start: |nodes| Box::new(Chitchat::new(nodes, false)),
    },
    Kind {
        name: "chitchat, compressing",
        role: Role::Peer,
        nodes_max: 256,
        settles_for: 5,
        start: |nodes| Box::new(Chitchat::new(nodes, true)),
    },
];
