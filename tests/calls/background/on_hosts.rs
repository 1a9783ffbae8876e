//! Background calls between emulated hosts, with the kernel's TCP.
//!
//! The times are real, so the test needs idle processors, and only `.ci/run --all` runs it.

use chinwag_hosts::{Bottleneck, Hosts, Line, addr};
use tokio::runtime::Builder;
use tokio::sync::oneshot;

use super::*;

const HOSTS: [u8; 2] = [1, 2];
const ROUND_TRIP: Duration = millis(20);
/// The time for which the link's queue holds packets. Background calls keep it full.
const QUEUE: Duration = millis(50);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Security {
    Plain,
    Encrypted,
}

/// A node on its own thread, in a host's network namespace. The thread ends with this value.
struct Member {
    node: chinwag_tokio::Node,
    _stop: oneshot::Sender<()>,
}

impl Member {
    #[expect(clippy::disallowed_methods, reason = "a thread enters the namespace")]
    async fn start(hosts: &Hosts, host: u8, security: Security) -> Self {
        let enter_host = hosts.thread_entry(usize::from(host - 1));
        let (report, started) = oneshot::channel();
        let serve = async move {
            let builder = chinwag_tokio::Node::builder(u64::from(host), (addr(host), 7_000).into());
            let builder = builder.cluster("files").seeds([format!("{}:7000", addr(1))]);
            let builder = match security {
                Security::Plain => builder.insecure(),
                Security::Encrypted => builder.secret(secret(0)),
            };
            let node = builder.start().await.expect("it starts");
            node.add_service(Files).expect("it is new");
            while node.members().get(u64::from(3 - host).into()).is_none() {
                tokio::time::sleep(millis(10)).await;
            }

            let (stop, stopped) = oneshot::channel();
            _ = report.send(Self { node, _stop: stop });
            _ = stopped.await;
        };

        std::thread::spawn(move || {
            enter_host();
            Builder::new_current_thread().enable_all().build().expect("a runtime").block_on(serve);
        });
        let started = tokio::time::timeout(secs(60), started).await;
        started.expect("the nodes meet").expect("it starts")
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_file_takes_little_longer_beside_eight_repairs() {
    for security in [Security::Plain, Security::Encrypted] {
        for transfer in STREAMS {
            let hosts = match Hosts::new(2) {
                Ok(hosts) => hosts,
                Err(reason) => return println!("skipped: hosts in network namespaces: {reason}"),
            };
            let bottleneck = Some(Bottleneck { bits_per_second: 8 * RATE, queue: QUEUE });
            let line = Line { bottleneck, delay: ROUND_TRIP / 2, ..Line::default() };
            hosts.wire.set_between(&HOSTS, &HOSTS, line);

            let members = join_all(HOSTS.map(|host| Member::start(&hosts, host, security))).await;
            let caller = &members[0].node;
            let repairs = caller.client(2).without_timeout().background();
            let slowdown = transfer.slowdown(caller, &repairs).await;

            let figure = format!("{transfer:?}, {security:?}: {slowdown:.2} times");
            println!("{figure}");
            assert!(slowdown <= SLOWDOWN_MAX, "{figure}");
        }
    }
}
