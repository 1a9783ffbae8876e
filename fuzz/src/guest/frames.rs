//! [`Forger`]: builds a hello and frames from an input. Many are valid, and would change the
//! cluster if a member sent them.

use std::time::Duration;

use chinwag::messages::{self, Layouts, Never, Streaming, stream_fingerprint};
use chinwag::{Member, Node, Raw};
use chinwag_core::clock::Timestamp;
use chinwag_core::id::Fence;
use chinwag_core::time::Now;

use crate::forge::{self, CLUSTER};
use crate::input::Input;
use crate::packet::{self, Claim, Details, Message, Run};
use crate::stream::{Greeting, Head, NO_TIMEOUT, extension, frame, hello_of, intern_with};

/// The files that have the names and fingerprints of the nodes' methods.
const LAYOUTS: [&str; 5] = [
    include_str!("../../../extensions/admin/src/service.layouts"),
    include_str!("../../../extensions/leases/src/service.layouts"),
    include_str!("../../../extensions/store/src/api/operator.layouts"),
    include_str!("../../../extensions/store/src/replica/wire.layouts"),
    include_str!("../../../extensions/raft/src/replicated/service.layouts"),
];

const REQUEST: u8 = 1;
const ONE_WAY: u8 = 2;
const GOSSIP: u8 = 6;

struct Method {
    /// The names of the service and the method, with a dot between them.
    path: &'static str,
    fingerprint: u64,
}

/// The stream of the member list, which is in no file of layouts.
struct Follow;

impl messages::Method for Follow {
    type Request = Raw;
    type Reply = Raw;
    const NAME: &'static str = "follow";
    const LAYOUTS: Layouts = Layouts::NONE;
}

impl Streaming for Follow {
    type In = Never;
    type Out = Raw;
}

pub(super) struct Forger {
    /// The run that the peer claims to be. With a member's id, it is that member's.
    own: Run,
    members: Vec<Member>,
    methods: Vec<Method>,
    calls: u32,
}

impl Forger {
    pub(super) fn new(id: u64, nodes: &[Node]) -> Self {
        let members = Vec::from_iter(nodes.iter().map(|node| node.members().local().clone()));
        let namesake = members.iter().find(|member| member.id.get() == id);
        let own = Run { id, ..run_of(namesake.unwrap_or(&members[0])) };

        let method = |line: &'static str| {
            let (path, digits) = line.split_once(": fingerprint ")?;
            Some(Method { path, fingerprint: u64::from_str_radix(digits, 16).ok()? })
        };
        let fingerprint = stream_fingerprint::<Follow>().get();
        let follow = Method { path: "chinwag.guests.follow", fingerprint };
        let methods = LAYOUTS.iter().flat_map(|file| file.lines()).filter_map(method);
        Self { own, members, methods: methods.chain([follow]).collect(), calls: 0 }
    }

    /// Returns a hello that may or may not have the guest flag, and the definitions of all methods.
    pub(super) fn greeting(&mut self, input: &mut Input<'_>) -> Vec<u8> {
        self.calls = 0;
        let mut greeting = Greeting::default();
        let [.., flags, _] = &mut greeting.limits;
        *flags |= u32::from(input.bit());

        let mut bytes = hello_of(self.own, &greeting);
        for (id, Method { path, fingerprint }) in (0..).zip(&self.methods) {
            let (service, method) = path.rsplit_once('.').expect("a path has a dot");
            bytes.extend(intern_with(id, service, method, *fingerprint));
        }
        bytes
    }

    /// Returns the next frame, or `None` to close the connection.
    pub(super) fn frame(&mut self, input: &mut Input<'_>, now: Now) -> Option<Vec<u8>> {
        let stamp = Timestamp::at(now.wall + Duration::from_millis(input.u8().into()) * 2).get();
        Some(match input.below(16) {
            0..=2 => self.gossip(stamp, &[Message::Update(self.claim(input))]),
            3 => self.gossip(stamp, &[Message::Leave { seq: input.u32() }]),
            4 | 5 => self.gossip(stamp, &forge::messages(&mut Input::new(short(input)))),
            // The bodies are CBOR for a number and for a list of one id, and an archived id.
            6 => self.call(REQUEST, stamp, self.id_of("history.write"), &[input.u8() % 24]),
            7 => self.call(REQUEST, stamp, self.id_of("history.set voters"), &[0x81, 1]),
            8 => {
                let evicted = self.member(input).id.get().to_le_bytes();
                self.call(REQUEST, stamp, self.id_of("chinwag.admin.evict"), &evicted)
            }
            9..=12 => {
                let kind = input.one_of(&[REQUEST, ONE_WAY]);
                let method = input.below(self.methods.len());
                self.call(kind, stamp, method, short(input))
            }
            13 => {
                let kind = input.u8() % 24;
                let flags = input.u8();
                let method = input.u8().into();
                let head = Head { kind, flags, call: input.u8().into(), method, code: input.u16() };
                frame(head, short(input), short(input))
            }
            14 => short(input).to_vec(),
            _ => return None,
        })
    }

    fn member(&self, input: &mut Input<'_>) -> &Member {
        &self.members[input.below(self.members.len())]
    }

    /// Reads a claim about the present run of a member.
    fn claim(&self, input: &mut Input<'_>) -> Claim {
        let member = self.member(input);
        let incarnation = u32::from(input.u8());
        let state = input.u8() % 4;
        let details =
            Details { incarnation, versions: 0x11, addr: member.addr, metadata: Vec::new() };
        Claim {
            about: run_of(member),
            incarnation,
            state,
            accusers: if state == 1 { vec![self.own.id] } else { Vec::new() },
            cause: (state == 2).then(|| input.u8() % 7),
            age: None,
            details: Some(details),
        }
    }

    fn gossip(&self, stamp: u64, messages: &[Message]) -> Vec<u8> {
        let fence = Fence::of(CLUSTER).get();
        let head = packet::Head { version: 1, fence, sender: self.own, stamp };
        frame(Head { kind: GOSSIP, ..Head::default() }, &[], &packet::encode(&head, messages))
    }

    fn id_of(&self, path: &str) -> usize {
        self.methods.iter().position(|method| method.path == path).expect("the library has it")
    }

    fn call(&mut self, kind: u8, stamp: u64, method: usize, body: &[u8]) -> Vec<u8> {
        // Each request has a slot of its own, and each one-way message a mailbox.
        self.calls += 1;
        let method = u16::try_from(method).expect("there are few");
        let head = Head { kind, call: self.calls, method, ..Head::default() };
        frame(head, &extension(stamp, NO_TIMEOUT), body)
    }
}

fn run_of(member: &Member) -> Run {
    Run { id: member.id.get(), epoch: member.epoch.get() }
}

/// Reads up to 63 bytes, so that a random input has many steps.
fn short<'a>(input: &mut Input<'a>) -> &'a [u8] {
    let len = input.below(64);
    input.bytes(len)
}
