//! The methods of public types that only chinwag's own crates call. Each forwards to the private
//! method of the same name, which has the documentation.

use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;

use bytes::Bytes;

use crate::clock::TooFarAhead;
use crate::endpoint::{Action, ConnectionId, NoConnection, Reach, Table, WrongPeer};
use crate::id::NodeId;
use crate::membership::{self, Destination, Membership};
use crate::rpc::channel::{Label, MailboxId, Origin, Receipt, Token};
use crate::rpc::{
    CallId, Connection, Distrust, Event, Flush, GuestBudget, Hello, PeerHello, Priority,
    RefusedCalls, RequestCharge, RequestError, Side, Status,
};
use crate::select::Topology;
use crate::time::{Instant, Now};

macro_rules! forward {
    (pub trait $name:ident for $type:ident {
        $(
            $(#[$attribute:meta])*
            fn $method:ident($($argument:ident: $of:ty),* $(,)?) $(-> $result:ty)?;
        )*
    }) => {
        pub trait $name {
            $($(#[$attribute])* fn $method($($argument: $of),*) $(-> $result)?;)*
        }

        impl $name for $type {
            $($(#[$attribute])*
            #[inline(always)]
            fn $method($($argument: $of),*) $(-> $result)? {
                Self::$method($($argument),*)
            })*
        }
    };
}

forward! {
    pub trait ConnectionExt for Connection {
        fn confine_guest(self: &mut Self, budget: &GuestBudget);
        fn shut_out(self: &mut Self, now: Now);
        fn shut_out_for(self: &mut Self, now: Now, why: Distrust);
        fn shut_out_by_peer(self: &Self) -> Option<Distrust>;
        fn is_closing(self: &Self) -> bool;
        fn take_events(self: &mut Self, events: &mut VecDeque<Event>);
        fn flush(self: &Self) -> Flush;
        fn side(self: &Self) -> Side;
        fn take_refused(self: &mut Self) -> Option<RefusedCalls>;
        fn calls_open(self: &Self) -> u32;
        fn number_of(self: &Self, call: CallId) -> Option<u32>;
        fn inbound_open(self: &Self) -> u32;
        fn queued_len(self: &Self) -> usize;
        fn are_answers_behind(self: &Self, priority: Priority) -> bool;
        fn has_waiting_calls(self: &Self) -> bool;
        fn awaits_go_away(self: &Self) -> bool;
        fn keep_unsent(self: &mut Self);
        fn has_unsent(self: &Self) -> bool;
        fn wants_dial(self: &Self, now: Now) -> bool;
        fn move_unsent(
            self: &mut Self,
            now: Now,
            next: &mut Self,
        ) -> Result<Vec<(CallId, CallId)>, RequestError>;
        fn fail_unsent(self: &mut Self) -> Vec<(CallId, Status)>;
        fn outlast_dials(self: &mut Self, now: Now, call: CallId);
        fn fail_with_dials(self: &mut Self, call: CallId);
        fn was_established(self: &Self) -> bool;
        fn carry_channels(self: &mut Self, nonce: u64);
        fn has_one_ways(self: &Self) -> bool;
        fn origin(self: &Self) -> Option<Origin>;
        fn name_record(self: &mut Self, token: Token);
        fn take_labels(self: &mut Self, labels: &mut VecDeque<Label>);
        fn send_receipt(self: &mut Self, now: Now, mailbox: MailboxId, receipt: Receipt);
        fn poll_channels(self: &mut Self, now: Now) -> bool;
        fn has_blocked_channels(self: &Self) -> bool;
        fn takes_channels(self: &Self) -> bool;
        fn finishes_channels(self: &Self) -> bool;
        #[cfg(any(test, feature = "fuzzing"))]
        fn try_one_way(
            self: &mut Self,
            now: Now,
            request: crate::rpc::Request<'_>,
        ) -> Result<(), RequestError>;
        fn detach(self: &mut Self, now: Now, call: CallId);
        fn withdraw(self: &mut Self, now: Now, call: CallId) -> bool;
        fn hand_over_charges(self: &mut Self);
        fn take_charge(
            self: &mut Self,
            body: &[u8],
            attachments: &[Bytes],
        ) -> Option<RequestCharge>;
        fn has_trash(self: &Self) -> bool;
    }
}

forward! {
    pub trait TableExt for Table {
        fn poll_action(self: &mut Self) -> Option<Action>;
        fn connect(
            self: &mut Self,
            now: Instant,
            to: Destination,
        ) -> Result<ConnectionId, NoConnection>;
        fn dial_if_due(self: &mut Self, now: Instant, to: Destination);
        fn keep(self: &mut Self, now: Instant, wanted: &[Destination]) -> bool;
        fn handle_accepted(
            self: &mut Self,
            now: Instant,
            from: Option<SocketAddr>,
            idle_since: impl Fn(ConnectionId) -> Option<Instant>,
        ) -> Result<ConnectionId, NoConnection>;
        fn handle_guest(
            self: &mut Self,
            now: Instant,
            id: ConnectionId,
            guest: NodeId,
            idle_since: impl Fn(ConnectionId) -> Option<Instant>,
        ) -> Result<(), NoConnection>;
        fn close_idle_stranger(
            self: &mut Self,
            now: Instant,
            idle_since: impl Fn(ConnectionId) -> Option<Instant>,
        ) -> bool;
        fn handle_hello(
            self: &mut Self,
            now: Instant,
            id: ConnectionId,
            local: &Hello,
            peer: &PeerHello,
        ) -> Result<(), WrongPeer>;
        fn handle_answered(self: &mut Self, id: ConnectionId);
        fn handle_moving(self: &mut Self, now: Instant, id: ConnectionId);
        fn handle_slow_dial(self: &mut Self, now: Instant, id: ConnectionId);
        fn handle_closed(
            self: &mut Self,
            now: Instant,
            id: ConnectionId,
            trouble: Option<String>,
        ) -> bool;
        fn handle_event(self: &mut Self, event: &membership::Event);
        fn handle_published(self: &mut Self);
        fn forget_runs(self: &mut Self);
        fn close(self: &mut Self);
        fn route(self: &Self, peer: NodeId) -> Option<ConnectionId>;
        fn destination(self: &Self, peer: NodeId) -> Option<Destination>;
        fn reach(self: &Self, now: Instant, to: Destination) -> Reach;
        fn is_backing_off(self: &Self, now: Instant, to: Destination) -> bool;
        fn len(self: &Self) -> usize;
        fn is_empty(self: &Self) -> bool;
    }
}

forward! {
    pub trait MembershipExt for Membership {
        fn take_refused_stamp(self: &mut Self) -> Option<(NodeId, TooFarAhead)>;
        fn is_alone(self: &Self) -> bool;
        fn fetch_table(self: &mut Self, now: Now);
    }
}

forward! {
    pub trait TopologyExt for Topology {
        fn including_local(self: &Self, before: Option<&Self>) -> Self;
        fn after(self: &Self, id: NodeId) -> impl Iterator<Item = NodeId>;
        fn after_in_data_center(self: &Self, id: NodeId) -> impl Iterator<Item = NodeId>;
    }
}
