//! The auto traits of the public futures. A box inside one could take them away, and the comparison
//! with the last release does not see them. These checks fail at compile time.

use chinwag::Node;
use chinwag_openraft::{RedbLog, Replicated, Sessions, StateMachine};

fn is_send(_: impl Send) {}

fn is_send_and_sync(_: impl Send + Sync) {}

#[expect(dead_code, reason = "the compiler is the check")]
fn futures<S: StateMachine>(
    node: &Node,
    log: &RedbLog,
    group: &Replicated<S>,
    sessions: &Sessions<S>,
    state: fn() -> S,
    command: fn() -> S::Command,
    query: fn() -> S::Query,
) {
    is_send_and_sync(RedbLog::open("log"));
    is_send_and_sync(log.close());
    is_send_and_sync(Replicated::start(node, [1], log.clone(), state()));
    is_send_and_sync(Replicated::recover("from", "to", 1, state()));
    is_send_and_sync(group.stop());
    is_send_and_sync(group.stopped());
    is_send(group.write(command()));
    is_send(group.read(query()));
    is_send(group.read_stale(query()));
    is_send(group.catch_up());
    is_send(group.watch().next(query()));
    is_send(group.set_voters([1]));
    is_send(group.report());
    is_send(group.backup("backup"));
    is_send(sessions.write(command()));
}
