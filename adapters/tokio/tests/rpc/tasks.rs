//! The tasks of handlers that wait are used again, and end when there is no more use for them.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex};

use chinwag_conformance::probe::{PATIENCE, sees};
use chinwag_conformance::tools::Tally;
use chinwag_tokio::chinwag::Node;
use chinwag_tokio::messages::{Layouts, Message};
use chinwag_tokio::protocol::rpc;
use chinwag_tokio::server::{Handler, Methods};
use chinwag_tokio::{Client, Context, Service, Status, View};
use tokio::task::JoinSet;

use crate::common::{in_time, lock, start};

/// A request whose handler waits until `Door::opened` reaches the given count. The reply is the
/// number of times that the handler was polled.
#[derive(rkyv::Archive, rkyv::Serialize)]
struct Enter(u32);

impl Message for Enter {
    type Reply = u32;
    const NAME: &'static str = "enter";
    const LAYOUTS: Layouts = Layouts::NONE;
}

#[derive(Default)]
struct Door {
    arrived: Tally,
    opened: Tally,
    /// The tasks in which handlers have ended.
    tasks: Mutex<BTreeSet<String>>,
}

impl Service for Door {
    const NAME: &'static str = "door";
    fn methods(methods: &mut Methods<Self>) {
        methods.add::<Enter>();
    }
}

impl Handler<Enter> for Door {
    async fn handle(&self, _: &Context, enter: View<Enter>) -> Result<u32, Status> {
        self.arrived.add();
        let (mut opened, mut polls) = (pin!(self.opened.reaches(enter.0.to_native() as usize)), 0);
        poll_fn(|cx| {
            polls += 1;
            opened.as_mut().poll(cx)
        })
        .await;
        lock(&self.tasks).insert(tokio::task::id().to_string());
        Ok(polls)
    }
}

async fn nodes() -> ([Node; 2], Client<Door>, Arc<Door>) {
    let one = start(1, &[], rpc::Config::default()).await;
    let two = start(2, &[&one], rpc::Config::default()).await;
    let door = Arc::<Door>::default();
    two.add_service(door.clone()).expect("added");
    sees(&one, 1).await;
    let client = one.client(2).timeout(PATIENCE);
    ([one, two], client, door)
}

/// Makes `count` calls, waits until all their handlers have started, and then lets them finish.
/// Returns how often each handler was polled.
async fn wait_together(client: &Client<Door>, door: &Door, count: usize) -> Vec<u32> {
    let (arrived, turn) = (door.arrived.count(), door.opened.count() + 1);
    let mut calls = JoinSet::new();
    for client in std::iter::repeat_n(client.clone(), count) {
        let enter = Enter(u32::try_from(turn).expect("few turns"));
        calls.spawn(async move { client.call(&enter).await.expect("answered").to_native() });
    }
    door.arrived.reaches(arrived + count).await;
    door.opened.add();
    calls.join_all().await
}

#[tokio::test]
async fn waiting_handlers_share_few_tasks_and_are_not_polled_for_the_move() {
    in_time(async {
        let (_nodes, client, door) = nodes().await;
        let mut polls = Vec::new();
        for _ in 0..200 {
            polls.extend(wait_together(&client, &door, 4).await);
        }
        // The bounds are loose, because idle tasks are stopped now and then, and a handler that
        // needs a new task is polled a third time.
        let tasks = lock(&door.tasks).len();
        let twice = polls.iter().filter(|&&polls| polls == 2).count();
        assert!(tasks <= polls.len() / 2 && twice >= polls.len() / 2, "{tasks} tasks, {polls:?}");
    })
    .await;
}

#[tokio::test]
async fn the_tasks_of_a_burst_end_while_their_connection_stays() {
    in_time(async {
        let (_nodes, client, door) = nodes().await;
        let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
        wait_together(&client, &door, 500).await;
        while tasks() > 50 {
            client.call(&Enter(0)).await.expect("answered");
        }
    })
    .await;
}
