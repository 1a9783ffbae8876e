//! A node raises the kernel's receive buffer of a connection that has brought 256 KiB.

use std::sync::Arc;

use chinwag_conformance::probe::{Echo, PATIENCE, Probe, patient};
use chinwag_tests::authority::Authority;
use chinwag_tests::keys::secret;
use chinwag_tokio::chinwag::{Guest, Node};
use chinwag_tokio::{Client, Status, Tokio};

use crate::recording::{Record, Recording};

const CLUSTER: &str = "buffers";

/// Each wraps a stream in other types.
#[derive(Clone, Copy, Debug)]
enum Security {
    Plain,
    Secret,
    /// The node has certificates, and still accepts the secret that the guest uses.
    Transition,
}

/// A node and its guest, which has one connection to it.
struct Pair {
    _node: Node,
    _guest: Guest,
    client: Client<Probe>,
}

impl Pair {
    async fn start(security: Security, record: &Record) -> Self {
        let tokio = Tokio::new(tokio::runtime::Handle::current());
        let runtime = Arc::new(Recording(tokio, record.clone()));
        let authority = Authority::new(CLUSTER, [1]);

        let node = Node::builder(1, ([127, 0, 0, 1], 0).into()).cluster(CLUSTER).config(patient());
        let node = match security {
            Security::Plain => node,
            Security::Secret => node.secret(secret(1)),
            Security::Transition => {
                node.secret(secret(1)).certificates(authority.certificates(1).transitional())
            }
        };
        let node = node.start_on(runtime.clone()).await.expect("starts");
        node.add_service(Probe::default()).expect("added");

        let guest = Guest::builder_at([node.local_addr()]).cluster(CLUSTER);
        let guest = match security {
            Security::Plain => guest,
            Security::Secret | Security::Transition => guest.secret(secret(1)),
        };
        let guest = guest.connect_on(runtime).await.expect("connects");
        Self { client: guest.client(1).timeout(PATIENCE), _node: node, _guest: guest }
    }

    /// Sends `len` bytes each way.
    async fn echo(&self, len: usize) -> Result<(), Status> {
        self.client.call(&Echo { text: "a".repeat(len) }).await.map(drop)
    }
}

#[tokio::test]
async fn each_end_raises_its_buffer_once_after_256_kib() {
    for security in [Security::Plain, Security::Secret, Security::Transition] {
        let record = Record::default();
        let pair = Pair::start(security, &record).await;

        for (len, raises) in [(240_000, 0), (30_000, 2), (600_000, 2), (1, 2)] {
            pair.echo(len).await.expect("answered");
            assert_eq!(record.raises.count(), raises, "{security:?}, after {len} bytes more");
        }
    }
}

#[tokio::test]
async fn a_connection_is_closed_if_its_buffer_cannot_be_raised() {
    let record = Record::failing_to_raise();
    let pair = Pair::start(Security::Plain, &record).await;

    pair.echo(300_000).await.expect_err("the node closes the connection");
    assert_eq!(record.raises.count(), 1);
    pair.echo(1).await.expect("a new connection carries it");
}
