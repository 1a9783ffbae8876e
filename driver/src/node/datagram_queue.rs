//! [`DatagramQueue`]: sends datagrams in order, and keeps them while the UDP socket is full.
//!
//! The socket can stay full for seconds, because Linux charges it with the datagrams that wait for
//! ARP. The node's TCP gossip and test dials must go on meanwhile.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::task::{Context, Poll, ready};

use crate::base::limits::{DATAGRAMS_PER_TURN_MAX, DATAGRAMS_WAITING_MAX};
use crate::base::runtime::UdpSocket;
use crate::stats::counters::Count;

/// The datagrams that the socket has not taken yet, with their destinations, oldest first.
#[derive(Default)]
pub(super) struct DatagramQueue(VecDeque<(Vec<u8>, SocketAddr)>);

impl DatagramQueue {
    /// Sends `datagram`, or queues it if it must wait. Counts it in `unsent` if the socket refuses
    /// it, or the queue is full.
    pub(super) fn send(
        &mut self,
        cx: &mut Context<'_>,
        udp: &mut dyn UdpSocket,
        datagram: &[u8],
        to: SocketAddr,
        unsent: &Count,
    ) {
        if self.0.is_empty() && poll_send(cx, udp, datagram, to, unsent).is_ready() {
            return;
        }

        if self.0.len() < DATAGRAMS_WAITING_MAX {
            self.0.push_back((datagram.to_vec(), to));
        } else {
            unsent.add(1);
        }
    }

    /// Offers a bounded number of the waiting datagrams to the socket. Returns whether it took any.
    pub(super) fn flush(
        &mut self,
        cx: &mut Context<'_>,
        udp: &mut dyn UdpSocket,
        unsent: &Count,
    ) -> bool {
        for count in 0..DATAGRAMS_PER_TURN_MAX {
            let Some((datagram, to)) = self.0.front() else { return count > 0 };
            if poll_send(cx, udp, datagram, *to, unsent).is_pending() {
                return count > 0;
            }
            self.0.pop_front();
        }
        true
    }
}

/// Returns `Ready` once the socket has sent or refused `datagram`.
fn poll_send(
    cx: &mut Context<'_>,
    udp: &mut dyn UdpSocket,
    datagram: &[u8],
    to: SocketAddr,
    unsent: &Count,
) -> Poll<()> {
    if let Err(error) = ready!(udp.poll_send_to(cx, datagram, to)) {
        let error = error.to_string();
        tracing::trace!(target: "chinwag::node", %to, error, "a datagram was not sent");
        unsent.add(1);
    }
    Poll::Ready(())
}
