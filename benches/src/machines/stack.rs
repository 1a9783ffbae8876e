//! Two stacks that have joined, and exchange bytes by copying in memory.

use std::net::SocketAddr;

use bytes::Bytes;
use chinwag_core::membership::{Config, Dialed};
use chinwag_core::stack::{Event, Output, SocketId, Stack};

use super::rpc::{NOW, request};

/// Two members, of which the first calls the second.
pub struct Stacks {
    nodes: [Stack; 2],
    /// The two ends of each stream, by node.
    streams: Vec<[SocketId; 2]>,
}

fn addr(node: usize) -> SocketAddr {
    ([10, 0, 0, [1, 2][node]], 7_000).into()
}

impl Stacks {
    /// Starts both nodes, and lets them find each other.
    pub fn join() -> Self {
        let start = |node: usize| {
            let id = node as u64;
            let mut stack = Stack::new(id, addr(node), Config::lan(), id, NOW).expect("valid");
            stack.handle_timeout(NOW);
            stack
        };
        let mut stacks = Self { nodes: [start(0), start(1)], streams: Vec::new() };
        for node in [0, 1].repeat(8) {
            stacks.turn(node);
        }
        assert!(stacks.nodes.iter().all(|node| node.membership().is_joined()), "they have met");
        stacks
    }

    /// `batch` calls go out together, are echoed together, and come back.
    pub fn calls(&mut self, batch: u64, body: &Bytes) {
        for _ in 0..batch {
            self.nodes[0].call(NOW, 1, request(body)).expect("it is a member");
        }
        let answers = self.turn(0) + self.turn(1) + self.turn(0);
        assert_eq!(answers, batch, "every call is answered");
    }

    /// Follows all output of `node`, and returns the number of answers among it.
    fn turn(&mut self, node: usize) -> u64 {
        let [own, other] = self.nodes.get_disjoint_mut([node, 1 - node]).expect("two nodes");
        let mut answers = 0;
        while let Some(output) = own.poll_output(NOW) {
            match output {
                Output::Event(Event::Request(call, request)) => {
                    own.respond(NOW, call, Ok(request.body.into())).expect("the call is open");
                }
                Output::Event(Event::Response { result, .. }) => {
                    answers += u64::from(result.is_ok());
                }
                Output::Write(socket) => {
                    let ends = self.streams.iter().find(|ends| ends[node] == socket);
                    let far = ends.expect("an open stream")[1 - node];
                    let unsent = own.unsent(socket).expect("bytes to write");
                    unsent.slices().for_each(|bytes| other.handle_received(NOW, far, bytes));
                    own.handle_written(NOW, socket, unsent.slices().map(<[u8]>::len).sum());
                }
                Output::Dial(socket, _) => {
                    let mut ends = [socket; 2];
                    ends[1 - node] = other.handle_accepted(NOW, addr(node)).expect("there is room");
                    self.streams.push(ends);
                    own.handle_dialed(NOW, socket, Dialed::Connected);
                }
                Output::Datagram(_, mut bytes) => {
                    _ = other.handle_datagram(NOW, addr(node), &mut bytes);
                }
                Output::LookUp => own.handle_seeds(NOW, &[addr(1)]),
                _ => {}
            }
        }
        answers
    }
}
