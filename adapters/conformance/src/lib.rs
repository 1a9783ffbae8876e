//! chinwag turns Rust programs into a cluster. It runs on every async runtime for which somebody
//! has implemented its trait [`Runtime`], and this crate is the test suite for such an
//! implementation. The suite checks what a runtime must do for chinwag (timers, tasks, datagrams,
//! streams, names), and what a node must do on it (membership, calls, streams, services, leaving).
//!
//! The author of a runtime adds this crate as a dev-dependency, implements [`Host`], and gets one
//! `#[test]` for each case. Here the runtime is chinwag's own for smol:
//!
//! ```
//! # use front_door as chinwag;
//! use std::sync::Arc;
//!
//! use chinwag::Runtime;
//! use chinwag::conformance::{Host, Story};
//!
//! struct OnSmol;
//!
//! impl Host for OnSmol {
//!     fn runtime(&self) -> Arc<dyn Runtime> {
//!         Arc::new(chinwag::smol::Smol::new())
//!     }
//!
//!     fn block_on(&self, story: Story<'_>) {
//!         smol::block_on(story);
//!     }
//! }
//!
//! chinwag::conformance::suite!(OnSmol);
//! ```
//!
//! # Where to look
//!
//! Each case is a function in a module of this crate, such as `tcp::bytes_go_both_ways`. Its test
//! has the same path, so `cargo test -- --list` lists the cases.
//!
//! | for | see |
//! |---|---|
//! | the contract of a runtime, method by method | [`chinwag::runtime`] |
//! | the cases of that contract | `timers`, `tasks`, `udp`, `tcp`, `names`, `threads` |
//! | how nodes start, join and end | `membership`, `leaving`, `life` |
//! | that a program ends when its `main` returns | `endings` |
//! | RPC between nodes | `calls`, `clients`, `streams`, `room`, `services` |
//! | callers that are not members | `guests` |
//! | time and tasks for libraries | `libraries` |
//! | interactions between features | `corners` |
//! | running a single case | [`run`] |
//!
//! A case waits for a condition, never for time to pass, except where it tests a timer. A case that
//! hangs fails by name after [`CASE_MAX`], and a [`Watchdog`] does that for an adapter's own tests.
//! The cases themselves are tested: this crate's own `tests/broken` injects one fault at a time
//! into a runtime, and names the case that must fail.
//!
//! The suite does not measure speed, and it does not test the protocol under faults: the simulator
//! does that.
//!
//! Guides: [runtimes][guide], [running nodes][operations], [testing under faults][simulation].
//!
//! Releases can add cases, so a runtime that passes this version may fail a later one.
//!
//! [guide]: https://github.com/chinwag-rs/chinwag/blob/main/docs/embedding.md
//! [operations]: https://github.com/chinwag-rs/chinwag/blob/main/docs/operations.md
//! [simulation]: https://github.com/chinwag-rs/chinwag/blob/main/docs/simulation.md
#![forbid(unsafe_code)]

mod cases;
mod flows;
mod loops;
mod patient_nodes;
mod watchdog;

use std::future::Future;
use std::net::{Ipv4Addr, SocketAddr};
use std::panic::resume_unwind;
use std::pin::Pin;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use chinwag::{Runtime, Secret};

pub use crate::cases::endings::MakeHost;
// The rustdoc names the modules of the cases, but does not list each case.
#[doc(hidden)]
pub use crate::cases::*;
pub use crate::watchdog::Watchdog;

/// How long one case may take, in real time. The slowest takes about a second on an idle host.
pub const CASE_MAX: Duration = Duration::from_secs(90);

/// The future of a running case. It need not be [`Send`]: it stays on the thread that
/// [`Host::block_on`] was called on.
pub type Story<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;

/// A running runtime. Dropping it may stop everything that runs on it.
pub trait Host {
    /// Returns the runtime that nodes are started on.
    fn runtime(&self) -> Arc<dyn Runtime>;

    /// Runs `story` to completion, along with the tasks that it spawns on [`Host::runtime`].
    fn block_on(&self, story: Story<'_>);

    /// Returns the local address that sockets bind to, with port 0. The default is 127.0.0.1.
    fn addr(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, 0).into()
    }

    /// Returns the secret that encrypts all clusters in the cases. The default is `None`.
    fn secret(&self) -> Option<Secret> {
        None
    }
}

/// Runs one case on a host of its own, as [`suite!`] does.
///
/// # Panics
/// If the case fails, or is not done after [`CASE_MAX`].
pub fn run<H, C>(make: impl FnOnce() -> H + Send + 'static, case: C)
where
    H: Host + 'static,
    C: AsyncFnOnce(&dyn Host) + Send + 'static,
{
    run_within(CASE_MAX, make, case);
}

/// Like [`run`], with the real-time `limit` instead of [`CASE_MAX`].
///
/// # Panics
/// If the case fails or times out. After a timeout, its thread keeps running.
pub fn run_within<H, C>(limit: Duration, make: impl FnOnce() -> H + Send + 'static, case: C)
where
    H: Host + 'static,
    C: AsyncFnOnce(&dyn Host) + Send + 'static,
{
    let work = move || {
        let host = make();
        host.block_on(Box::pin(case(&host)));
    };
    on_a_thread(limit, Box::new(work));
}

/// Runs a case of `endings`, which starts and drops hosts by itself.
///
/// # Panics
/// As [`run`].
pub fn run_ending<H: Host + 'static>(
    make: impl Fn() -> H + Send + 'static,
    case: fn(MakeHost<'_>),
) {
    on_a_thread(CASE_MAX, Box::new(move || case(&|| Box::new(make()))));
}

/// Not generic, so that it is compiled once and not for every case.
#[expect(
    clippy::disallowed_methods,
    reason = "a case that hangs is given up on from outside of its runtime"
)]
fn on_a_thread(limit: Duration, work: Box<dyn FnOnce() + Send>) {
    let (done, is_done) = mpsc::channel::<()>();
    let thread = std::thread::spawn(move || {
        let _dropped_at_the_end = done;
        work();
    });
    // Nothing is sent. The wait ends when the sender is dropped, which a panic also does.
    if is_done.recv_timeout(limit) == Err(mpsc::RecvTimeoutError::Timeout) {
        panic!("not done after {limit:?}: if a case of `tasks` or `timers` fails, start there");
    }
    if let Err(panic) = thread.join() {
        resume_unwind(panic);
    }
}

/// Defines a `#[test]` for every case, in modules named like this crate's. The argument is an
/// expression that creates the [`Host`].
///
/// `suite!(ignore = "slow", host)` marks each test with that `#[ignore]`.
#[macro_export]
macro_rules! suite {
    (ignore = $reason:literal, $host:expr) => {
        $crate::suite!(@[ignore = $reason] $host);
    };
    ($host:expr) => {
        $crate::suite!(@[cfg(true)] $host);
    };
    (@[$attribute:meta] $host:expr) => {
        $crate::suite! {
            @cases [$attribute] $host;
            timers {
                a_timer_fires_when_its_time_has_come_and_stays_so
                a_timer_can_be_moved_earlier
                a_timer_can_be_moved_later
                a_deadline_in_the_past_has_come
                a_timer_without_a_deadline_never_fires
                the_latest_waker_is_woken
                many_timers_fire_each_at_its_own_time
                time_does_not_run_back
            }
            tasks {
                tasks_spawn_tasks
                a_task_is_not_polled_inside_spawn
                no_wake_up_is_lost
                a_task_that_is_always_ready_starves_nobody
                a_task_that_panics_ends_alone
                a_task_is_woken_from_another_thread
            }
            udp {
                datagrams_go_both_ways
                what_does_not_fit_is_cut_off
                a_datagram_may_be_empty
                a_datagram_that_is_too_long_harms_nothing
                a_closed_port_harms_nothing
                a_port_is_taken_until_its_socket_is_dropped
                sending_does_not_forget_who_waits_to_receive
            }
            tcp {
                bytes_go_both_ways
                a_half_closed_stream_still_carries_the_other_half
                a_reset_ends_reading_and_writing
                a_dropped_stream_ends_the_others_reading
                a_reader_that_does_not_read_holds_the_writer_back
                many_slices_arrive_in_order
                nobody_listens
                a_dropped_connect_harms_nothing
                a_port_is_free_once_its_listener_is_dropped
                small_writes_are_not_held_back
                writing_does_not_forget_who_waits_to_read
            }
            names {
                an_address_is_its_own_name
                a_name_that_is_none_fails
                a_dropped_look_up_harms_nothing
            }
            threads {
                time_and_tasks_work_on_any_thread
                a_timer_moves_between_threads
                sockets_are_bound_and_dropped_on_any_thread
                a_node_is_used_from_a_second_thread
                services_stay_where_the_runtime_is
            }
            membership {
                three_nodes_see_each_other_and_call_both_ways
                a_node_that_is_dropped_is_found_dead
                a_restart_replaces_the_old_run
                a_second_node_with_a_live_id_takes_nothing
                a_leave_is_reported_as_left_and_never_as_died
                an_event_comes_after_the_view_that_contains_it
                a_foreign_cluster_is_reported_by_name_on_both_sides
                it_works_on_streams_alone
                an_extension_uses_the_node_like_anybody
                members_have_names_and_a_seed_is_waited_for
                after_its_end_a_node_says_so_to_every_verb
                who_is_evicted_is_out_until_it_starts_anew
            }
            calls {
                many_calls_at_once_from_both_sides_all_end_well
                large_messages_arrive_whole
                a_deadline_that_has_passed_runs_nothing
                a_handler_calls_its_caller_back
                a_panicking_handler_fails_its_call_alone
                dropping_a_call_drops_its_handler
                a_deadline_ends_the_call_and_its_handler
                one_way_messages_are_handled
                nobody_there_is_known_at_once
                pending_calls_end_when_the_peer_does
                a_stamp_after_a_call_is_later_than_one_before_it
                calls_wait_for_room_until_their_deadlines
                a_slot_that_is_used_again_keeps_calls_apart
            }
            clients {
                raw_bodies_go_both_ways
                headers_go_both_ways
                interceptors_see_change_and_refuse_calls
                methods_are_counted_at_both_ends
                a_balanced_call_finds_a_member_that_can
                a_fan_out_takes_the_first_answers
                nested_calls_inherit_trace_and_deadline
            }
            streams {
                each_shape_carries_its_chunks
                attachments_ride_beside_messages_and_chunks
                a_stream_ends_as_its_handler_does
                dropping_a_stream_cancels_its_handler
                a_slow_reader_slows_its_sender_alone
                a_deadline_ends_a_stream
                streams_end_with_their_peer
                who_streams_is_part_of_the_schema
                what_no_handler_takes_is_given_back
                both_directions_go_on_in_tasks_of_their_own
                streams_and_calls_share_a_connection
            }
            corners {
                a_failure_that_a_handler_passes_on_says_that_it_ran
                calls_that_call_back_and_themselves_nest_deep
                interceptors_refuse_streams_and_shorten_deadlines
                a_service_that_is_replaced_keeps_its_streams
                headers_pass_up_to_their_limit
                what_a_lost_member_may_have_done_is_done_again_only_if_it_may
            }
            room {
                streams_wait_for_room_before_there_is_a_connection
                a_request_that_was_released_leaves_its_room_to_others
            }
            guests {
                a_guest_calls_members_and_is_in_nobodys_view
                a_guest_follows_the_members
                services_tell_guests_from_members
                a_guest_with_the_id_of_a_member_takes_nothing
                a_guest_takes_streams
                a_leave_does_not_wait_for_guests
                a_guest_that_reaches_nobody_says_why
            }
            services {
                a_removed_service_answers_calls_in_flight_and_refuses_new_ones
                services_come_and_go_while_the_node_runs
                what_is_missing_and_what_is_otherwise_are_told_apart
                mistakes_in_a_service_are_refused
                versions_live_side_by_side
            }
            leaving {
                a_leave_lets_calls_in_flight_finish
                a_leave_drains_on_streams_alone
                a_leave_waits_no_longer_than_its_drain_time
            }
            life {
                shutdown_frees_the_port
                shutdown_waits_for_every_task
                a_node_leaves_nothing_behind
                connections_are_limited_and_those_there_are_go_on
                a_start_that_cannot_work_says_why
                a_loop_yields_after_its_node_has_ended
            }
            libraries {
                handlers_and_tasks_find_their_node
                the_runtime_of_a_node_does_not_keep_it_alive
                a_task_has_a_result_or_a_reason
                a_timeout_gives_up_and_a_sleep_moves
            }
        }
        $crate::suite! {
            @endings [$attribute] $host;
            a_timer_yields_after_its_runtime_has_ended
            a_task_runs_or_is_dropped_after_its_host_has_ended
            a_program_with_looping_tasks_ends
        }
    };
    (@cases [$attribute:meta] $host:expr; $($part:ident { $($case:ident)* })*) => {
        $(mod $part {
            #[allow(unused_imports, reason = "the host may be named by a path")]
            use super::*;
            $(#[test]
            #[$attribute]
            fn $case() {
                $crate::run(|| $host, $crate::$part::$case);
            })*
        })*
    };
    (@endings [$attribute:meta] $host:expr; $($case:ident)*) => {
        mod endings {
            #[allow(unused_imports, reason = "the host may be named by a path")]
            use super::*;
            $(#[test]
            #[$attribute]
            fn $case() {
                $crate::run_ending(|| $host, $crate::endings::$case);
            })*
        }
    };
}
