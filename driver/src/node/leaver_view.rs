//! Keeps the view of a leaving node current, by following a member as a guest does
//! (`docs/protocol.md` §5.9.5).

use std::sync::Arc;
use std::time::Duration;

use chinwag_core::__driver::guest::{LeaverView, is_isolated};
use chinwag_core::id::NodeId;
use chinwag_core::membership::Destination;
use chinwag_core::rng::Rng;

use crate::base::limits::{BACKOFF_MAX, BACKOFF_MIN};
use crate::base::runtime::Alarm;
use crate::node::sources::{self, MEMBERS_TRIED_MAX};
use crate::shared::Shared;

/// The delay before a leaving node first asks a member for the member list. A leave with no work to
/// finish ends sooner, and so never asks.
const FOLLOW_AFTER: Duration = Duration::from_millis(100);

/// Keeps a leaving node's view current by streaming the member list from another member. Switches
/// members whenever the stream ends, and never returns.
pub(super) async fn keep_current(shared: &Arc<Shared>) {
    let life = &shared.node.life;
    let runtime = &*shared.node.runtime;

    // No member would answer an evicted or cut-off node. With its view marked as stale, its calls
    // do not wait for redials.
    let is_alone =
        shared.membership(|membership| membership.is_evicted() || membership.is_cut_off());
    if is_alone == Some(true) {
        life.set_view_stale(true);
        return std::future::pending().await;
    }

    let mut alarm = Alarm::new(runtime);
    let mut pause = FOLLOW_AFTER;
    alarm.sleep(runtime.now().mono + pause).await;

    let mut view = LeaverView::new(&shared.view.members());
    let mut rng = Rng::new(runtime.seed());
    loop {
        // `follow` returns only when the member's stream has ended, or could not be opened.
        let mut has_followed = false;
        for member in candidates(shared, &mut rng) {
            has_followed = follow(shared, &mut view, member).await;
            if has_followed {
                break;
            }
        }

        // The view is stale only if no candidate has answered. The next attempts then back off.
        life.set_view_stale(!has_followed);
        pause = if has_followed { BACKOFF_MIN } else { BACKOFF_MAX.min(2 * pause) };
        alarm.sleep(runtime.now().mono + pause).await;
    }
}

/// Returns a few members, starting at a random one. Omits those whose dials have just failed.
fn candidates(shared: &Shared, rng: &mut Rng) -> Vec<NodeId> {
    let view = shared.view.members();
    let now = shared.node.runtime.now();

    let mut members = Vec::new();
    for member in view.members() {
        if !shared.links.is_backing_off(now, Destination::new(member.addr, Some(member.id))) {
            members.push(member.id);
        }
    }

    sources::rotate(rng, &mut members);
    members.truncate(MEMBERS_TRIED_MAX);
    members
}

/// Applies the member list updates from `member` until its stream ends, or it reports that it is
/// joining or cut off. Returns `false` if `member` could not be followed at all.
async fn follow(shared: &Arc<Shared>, view: &mut LeaverView, member: NodeId) -> bool {
    let Ok((mut stream, mut chunk)) = sources::open_fit(shared, member).await else { return false };
    shared.node.life.set_view_stale(false);
    while !is_isolated(&chunk)
        && let Ok(events) = view.handle_chunk(shared.node.runtime.now(), &chunk)
    {
        if !events.is_empty() {
            shared.publish_followed(view.snapshot(), &events);
        }
        let Ok(next) = sources::next_chunk(&mut stream).await else { break };
        chunk = next;
    }
    true
}
