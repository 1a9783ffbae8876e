//! compio passes the suite of all runtimes, on each of its drivers; and what only a runtime with a
//! thread per core has.

#[path = "../../../tests/support/all_parts.rs"]
mod all_parts;

use std::assert_matches;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use chinwag_compio::error::{LeaveError, StartError, WaitError};
use chinwag_compio::server::{Handler, Methods};
use chinwag_compio::{Compio, Context, Node, Runtime, Secret, SendWrapper, Service, Status, View};
use chinwag_conformance::probe::{Hang, PATIENCE, cluster, echo, start};
use chinwag_conformance::tools::{Tally, poll_and_drop};
use chinwag_conformance::{Host, Story};
use compio::driver::{DriverType, ProactorBuilder};
use compio::runtime::Runtime as Executor;

struct OnCompio {
    runtime: Arc<Compio>,
    executor: Executor,
    is_encrypted: bool,
}

impl OnCompio {
    /// Creates a host on compio's I/O `driver`. With `None`, compio picks the best one available.
    fn new(driver: Option<DriverType>) -> Self {
        let mut proactor = ProactorBuilder::new();
        if let Some(driver) = driver {
            proactor.driver_type(driver);
        }
        let executor = Executor::builder().with_proactor(proactor).build().expect("a runtime");
        let runtime = Arc::new(executor.enter(Compio::new).expect("it is entered"));
        Self { runtime, executor, is_encrypted: false }
    }
}

impl Host for OnCompio {
    fn runtime(&self) -> Arc<dyn Runtime> {
        self.runtime.clone()
    }

    fn block_on(&self, story: Story<'_>) {
        self.executor.block_on(story);
    }

    fn secret(&self) -> Option<Secret> {
        self.is_encrypted.then(|| Secret::from_bytes([1; 32]))
    }
}

mod on_the_best_driver {
    use super::OnCompio;
    chinwag_conformance::suite!(OnCompio::new(None));
}

mod encrypted_on_polling {
    use super::{DriverType, OnCompio};
    chinwag_conformance::suite!(OnCompio {
        is_encrypted: true,
        ..OnCompio::new(Some(DriverType::Poll))
    });
}

/// The suite runs on compio's best driver and on its polling driver. This test checks that the two
/// differ where the system has `io_uring`.
#[test]
fn the_best_driver_is_io_uring_where_the_system_has_it() {
    let has_io_uring = ProactorBuilder::new()
        .driver_type(DriverType::IoUring)
        .build()
        .is_ok_and(|proactor| proactor.driver_type().is_iouring());
    let best = OnCompio::new(None).executor.driver_type();
    println!("the best driver is {best:?}");
    assert_eq!(best.is_iouring(), has_io_uring);
    assert!(OnCompio::new(Some(DriverType::Poll)).executor.driver_type().is_polling());
}

/// A service that panics if it is used or dropped outside the thread that created it.
struct Local(SendWrapper<Rc<Cell<u32>>>);

impl Service for Local {
    const NAME: &'static str = "local";
    fn methods(methods: &mut Methods<Self>) {
        methods.add::<Hang>();
    }
}

impl Handler<Hang> for Local {
    async fn handle(&self, _: &Context, _: View<Hang>) -> Result<(), Status> {
        SendWrapper::new(async {
            let count = Rc::clone(&self.0);
            compio::time::sleep(Duration::from_micros(10)).await;
            count.set(count.get() + 1);
            Ok(())
        })
        .await
    }
}

#[test]
#[expect(clippy::disallowed_methods, reason = "a thread for each core")]
fn handlers_that_are_not_send_serve_other_cores() {
    let _watchdog = chinwag_conformance::Watchdog::start();
    let (host, count) = (OnCompio::new(None), Rc::new(Cell::new(0)));
    host.executor.block_on(async {
        let (node, done) = (start(&host, 1, &[]).await, Arc::new(Tally::default()));
        node.add_service(Local(SendWrapper::new(count.clone()))).expect("added");
        let (own, signal) = (node.clone(), done.clone());
        let other = thread::spawn(move || {
            let calls = async {
                for _ in 0..100 {
                    own.client::<Local>(1).timeout(PATIENCE).call(&Hang).await?;
                }
                own.shutdown().await;
                Ok::<(), Status>(())
            };
            let called = OnCompio::new(None).executor.block_on(calls);
            signal.add();
            called
        });
        done.reaches(1).await;
        other.join().expect("no panic").expect("every call is answered");
    });
    assert_eq!((count.get(), Rc::strong_count(&count)), (100, 1), "handled, and dropped here");
}

#[test]
#[expect(clippy::disallowed_methods, reason = "a thread for each core")]
fn a_node_ends_with_its_runtime() {
    let _watchdog = chinwag_conformance::Watchdog::start();
    let (sends, nodes) = mpsc::channel();
    let core = thread::spawn(move || {
        let host = OnCompio::new(None);
        host.executor.block_on(async {
            let nodes = cluster(&host, 2).await;
            nodes[0].0.add_service(Local(SendWrapper::new(Rc::default()))).expect("added");
            sends.send(nodes).expect("the test waits");
        });
    });
    core.join().expect("no panic");
    let node = nodes.recv().expect("sent").remove(0).0;
    OnCompio::new(None).executor.block_on(async {
        assert_eq!(node.watch().next().await, None);
        assert_eq!(node.wait_for(|_| false, PATIENCE).await.err(), Some(WaitError::Closed));
        assert_eq!(node.leave().await, Err(LeaveError::RuntimeEnded));
        let status = echo(&node, 2).await.expect_err("it has ended");
        assert!(status.to_string().contains("its runtime has ended"), "{status}");
        node.sleep(100 * PATIENCE).await;
        node.shutdown().await;
    });
}

#[test]
fn a_start_outside_of_a_runtime_says_so() {
    let started = poll_and_drop(Node::builder(1, ([127, 0, 0, 1], 0).into()).start());
    assert_matches!(started, std::task::Poll::Ready(Err(StartError::NoRuntime(_))));
}

#[test]
fn all_parts_work_across_a_restart() {
    all_parts::work_across_a_restart(&OnCompio::new(None));
}
