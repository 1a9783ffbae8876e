//! A program drawn from a seed: services come and go, and nodes restart, under calls by key.
//!
//! The first node keeps its service, so no call may fail. Once nothing has changed for 5 s, all
//! callers must send each key to its first owner among the members that have the service.

use std::cell::RefCell;
use std::collections::BTreeSet;

use chinwag_tests::cases::{check_cases, in_turn};

use super::*;

const KEYS: u32 = 12;

struct Program {
    world: World,
    nodes: RefCell<Vec<Node>>,
    guest: Guest,
    /// The members that have the service.
    servers: RefCell<BTreeSet<NodeId>>,
}

impl Program {
    async fn start(world: &World, count: usize) -> Self {
        let nodes = bare(world, count).await;
        nodes[0].add_service(Worker::new(world)).expect("added");
        Self {
            world: world.clone(),
            guest: guest(world, 0, &nodes[0]).await,
            servers: BTreeSet::from([nodes[0].id()]).into(),
            nodes: nodes.into(),
        }
    }

    /// Returns a client of each node that is not leaving, and one of the guest.
    fn clients(&self) -> Vec<Balanced<Worker>> {
        let nodes = self.nodes.borrow();
        let running = nodes.iter().filter(|node| !node.is_leaving());
        running.map(Node::balanced).chain([self.guest.balanced()]).collect()
    }

    fn pick<T: Clone>(&self, choices: &[T]) -> T {
        let count = u32::try_from(choices.len()).expect("few");
        choices[self.world.choose(count) as usize].clone()
    }

    async fn load(&self, count: u64) {
        let call = async |_| {
            let key = self.world.choose(KEYS).to_le_bytes();
            server(&self.pick(&self.clients()).by_key(key)).await
        };
        assert_all_ok(paced(&self.world, count, call).await);
    }

    /// Adds or removes the service of a node other than the first, or restarts that node.
    async fn change(&self) {
        let node = self.pick(&self.nodes.borrow()[1..]);
        let was_serving = self.servers.borrow_mut().remove(&node.id());
        if self.world.choose(4) == 0 {
            let host = u32::try_from(node.id().get() - 1).expect("few");
            leave_and_shut_down(&node).await;
            let restarted = self.world.restart(host).await;
            let count = self.nodes.borrow().len();
            restarted.wait_for(|view| view.live() == count, secs(30)).await.expect("it joins");
            self.nodes.borrow_mut()[host as usize] = restarted;
        } else if was_serving {
            node.remove_service::<Worker>();
        } else {
            node.add_service(Worker::new(&self.world)).expect("added");
            self.servers.borrow_mut().insert(node.id());
        }
    }

    async fn wait_for_views(&self) {
        let nodes = self.nodes.borrow().clone();
        let is_current = |view: &chinwag::cluster::Snapshot| {
            let knows = |node: &Node| view.get(node.id()).is_some_and(|m| m.epoch == node.epoch());
            nodes.iter().all(knows)
        };
        for node in &nodes {
            node.wait_for(is_current, secs(30)).await.expect("it sees all");
        }
        self.guest.wait_for(is_current, secs(30)).await.expect("it sees all");
    }

    /// Returns the number of calls that do not reach the owner of their key.
    async fn count_strays(&self) -> usize {
        let servers = self.servers.borrow().clone();
        let group = self.guest.group(move |member| servers.contains(&member.id));
        let mut strays = 0;
        for key in (0..KEYS).map(u32::to_le_bytes) {
            let owner = group.owners(key, 1).expect("the first node serves")[0];
            for client in self.clients() {
                strays += usize::from(server(&client.by_key(key)).await != Ok(owner));
            }
        }
        strays
    }
}

#[test]
#[ignore = "slow"]
fn all_send_a_key_to_one_member_once_services_have_been_stable_for_five_seconds() {
    let cases = in_turn("nodes", 3..=8);
    check_cases(seeds!(quick: 2, whole: 30), &cases, |world, count| async move {
        let program = Program::start(&world, count).await;
        for _ in 0..4 {
            let changes = async {
                for _ in 0..=world.choose(5) {
                    world.run_for(millis(world.choose(800).into())).await;
                    program.change().await;
                }
            };
            join(program.load(150), changes).await;
            program.wait_for_views().await;

            // The five seconds are idle, busy, or busy at first.
            join(program.load(program.pick(&[0, 50, 250])), world.run_for(secs(5))).await;
            assert_eq!(program.count_strays().await, 0);
        }
    });
}

#[test]
fn the_oracle_sees_the_disagreement_right_after_a_change_whose_notices_are_lost() {
    check(0..1, |world| async move {
        let program = Program::start(&world, 3).await;
        assert_eq!(program.count_strays().await, 0);
        let add = || {
            for node in &program.nodes.borrow()[1..] {
                node.add_service(Worker::new(&world)).expect("added");
                program.servers.borrow_mut().insert(node.id());
            }
        };
        lose_notices(&world, add).await;
        assert_ne!(program.count_strays().await, 0);
    });
}
