//! The programs of the manual, as doc tests. Each page is an item of its own, so that a failure
//! names the page and the line.

macro_rules! pages {
    ($($name:ident: $path:literal,)*) => {
        $(
            #[doc = include_str!(concat!("../", $path))]
            struct $name;
        )*
    };
}

pages! {
    Readme: "README.md",
    Clock: "docs/clock.md",
    DataCentres: "docs/data-centres.md",
    Embedding: "docs/embedding.md",
    Examples: "docs/examples.md",
    Extensions: "docs/extensions.md",
    Leases: "docs/leases.md",
    Membership: "docs/membership.md",
    Messages: "docs/messages.md",
    Owners: "docs/owners.md",
    Porting: "docs/porting.md",
    Raft: "docs/raft.md",
    RegistryAndTopics: "docs/registry-and-topics.md",
    Rpc: "docs/rpc.md",
    Runtimes: "docs/runtimes.md",
    Security: "docs/security.md",
    SendingFiles: "docs/sending-files.md",
    Store: "docs/store.md",
    Streams: "docs/streams.md",
    AdminReadme: "extensions/admin/README.md",
    LeasesReadme: "extensions/leases/README.md",
    RaftReadme: "extensions/raft/README.md",
    ShareReadme: "extensions/share/README.md",
    StoreReadme: "extensions/store/README.md",
    SimReadme: "sim/README.md",
}

chinwag_sim::__if_tokio_runs! {
    pages! {
        Simulation: "docs/simulation.md",
    }
}
