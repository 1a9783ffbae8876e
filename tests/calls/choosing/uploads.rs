//! The check before a node's first balanced upload to a run (`docs/protocol.md` §5.5.8).

use chinwag_tests::cases::{check_cases, in_turn};

use super::late_servers::{Jobs, Style, serve, start};
use super::*;

const ROUND_TRIP: Duration = millis(100);

async fn upload(caller: &Node) -> Result<(), Status> {
    Style::Upload.run(caller.balanced(), 0).await
}

#[test]
fn only_the_first_upload_to_a_run_costs_a_round_trip_more() {
    check(0..1, |world| async move {
        let (caller, members) = start(&world, 1, ROUND_TRIP).await;
        serve(&members);
        Style::Call.run(caller.balanced(), 0).await.expect("it connects");

        let first = timed(&world, upload(&caller)).await;
        world.run_for(secs(10)).await;
        let later = timed(&world, upload(&caller)).await;
        assert!(later < ROUND_TRIP * 3 / 2, "{later:?}");
        assert!(first < ROUND_TRIP * 5 / 2, "{first:?}");
    });
}

#[test]
fn an_upload_passes_over_a_member_that_has_crashed_and_is_back_without_the_service() {
    check(0..2, |world| async move {
        let (caller, members) = start(&world, 2, millis(1)).await;
        serve(&members);
        assert_all_ok(paced(&world, 4, async |_| upload(&caller).await).await);

        let restarted = world.restart(2).await;
        restarted.wait_for(|view| view.live() == 3, secs(30)).await.expect("it joins");
        assert_all_ok(paced(&world, 50, async |_| upload(&caller).await).await);
    });
}

#[test]
fn an_upload_with_one_attempt_passes_over_members_without_the_service() {
    check(0..1, |world| async move {
        let (caller, members) = start(&world, 5, millis(1)).await;
        serve(&members[4..]);
        let once = async |_| Style::Upload.run(caller.balanced().attempts(1), 0).await;
        assert_all_ok(paced(&world, 10, once).await);
    });
}

#[test]
fn an_upload_whose_check_is_not_answered_has_not_run() {
    check(0..1, |world| async move {
        let (caller, members) = start(&world, 1, millis(1)).await;
        serve(&members);
        Style::Call.run(caller.balanced(), 0).await.expect("it connects");
        world.now_goes_wrong().lasting(secs(2)).pause(1);
        world.run_for(millis(1)).await;

        let hasty = caller.balanced::<Jobs>().timeout(secs(1));
        let status = Style::Upload.run(hasty, 0).await.expect_err("the member is paused");
        assert_eq!((status.code, status.may_have_run()), (Code::DeadlineExceeded, false));
        upload(&caller).await.expect("it outlasts the pause");
    });
}

#[test]
fn an_upload_finds_the_only_server_five_seconds_after_its_notice_was_lost() {
    check_cases(0..6, &in_turn("server", 0..6), |world, server: usize| async move {
        let (caller, members) = start(&world, 6, millis(1)).await;
        upload(&caller).await.expect_err("none has the service");

        lose_notices(&world, || serve(&members[server..=server])).await;
        world.run_for(secs(2)).await;
        upload(&caller).await.expect("the records are stale");
    });
}
