//! The steps and promises of `docs/security.md`, for a guest that keeps calling.

use std::sync::atomic::{AtomicBool, Ordering};

use chinwag::cluster::{GuestBuilder, OnRuntime};
use chinwag::security::{Security, SecurityMode};
use chinwag::{Code, Guest, Status};
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::authority::{Authority, FOR_EVER, reload};
use chinwag_tests::echo::{Add, Echo};
use chinwag_tests::keys::secret;
use chinwag_tests::log::Log;
use futures_util::future::join;

use crate::rollout::{NODES, Plan, Start, begin, certificates, nodes, restart, shuffled};

/// The host of the guest, after those of the nodes.
const GUEST_HOST: u32 = NODES;

type Builder = GuestBuilder<OnRuntime>;

async fn connect(world: &World, configure: impl FnOnce(Builder) -> Builder) -> Guest {
    let seeds = (0..NODES).filter_map(|host| world.node(host)).map(|node| node.advertised_addr());
    let builder = configure(Guest::builder_at(seeds).cluster("demo"));
    builder.connect_on(world.runtime(GUEST_HOST)).await.expect("it connects")
}

/// Calls through `guest` during `steps` and for 2 s after them. Returns the first failure.
async fn call_during(
    world: &World,
    guest: &Guest,
    steps: impl Future<Output = ()>,
) -> Result<(), Status> {
    let is_over = AtomicBool::new(false);
    let steps = async {
        steps.await;
        world.run_for(secs(2)).await;
        is_over.store(true, Ordering::Relaxed);
    };
    let calls = async {
        let client = guest.balanced::<Echo>();
        while !is_over.load(Ordering::Relaxed) {
            client.call(&Add(1)).await?;
            world.run_for(millis(40)).await;
        }
        Ok(())
    };
    join(calls, steps).await.0
}

async fn restart_all(world: &World, plan: &Plan, start: Start) {
    for host in shuffled(world) {
        restart(world, plan, host, start).await;
    }
}

/// Takes `step` on one node after the other.
async fn on_every_node(world: &World, step: impl Fn(Security<'_>)) {
    for node in nodes(world) {
        step(node.security().expect("it has a secret"));
        world.run_for(secs(1)).await;
    }
}

async fn assert_is_refused(guest: &Guest) {
    let status = guest.balanced::<Echo>().call(&Add(1)).await.expect_err("it is refused");
    assert!(status.code == Code::Unavailable && !status.may_have_run(), "{status}");
}

#[test]
#[ignore = "slow"]
fn no_call_of_a_guest_fails_while_its_cluster_is_given_a_secret() {
    check(0..1, |world| async move {
        world.spare_hosts(1);
        let (plan, _) = begin(&world, Start::Plain).await;
        let plain = connect(&world, |guest| guest).await;
        let first_step = restart_all(&world, &plan, Start::Secret(SecurityMode::Transitional));
        call_during(&world, &plain, first_step).await.expect("the nodes accept plaintext");

        let restarted = connect(&world, |guest| guest.secret(secret(0))).await;
        let last_steps = async {
            on_every_node(&world, |security| security.require().expect("all encrypt")).await;
            restart_all(&world, &plan, Start::Secret(SecurityMode::Required)).await;
        };
        call_during(&world, &restarted, last_steps).await.expect("it has the secret");
        assert_is_refused(&plain).await;
    });
}

#[test]
#[ignore = "slow"]
fn no_call_of_a_guest_fails_while_its_cluster_changes_the_secret() {
    check(0..1, |world| async move {
        world.spare_hosts(1);
        begin(&world, Start::Secret(SecurityMode::Required)).await;
        let before = connect(&world, |guest| guest.secret(secret(0))).await;
        let old = before.security().expect("it has a secret").key_in_use();
        let install = on_every_node(&world, |keys| _ = keys.install(&secret(1)).expect("room"));
        call_during(&world, &before, install).await.expect("the old key is in use");

        let restarted = connect(&world, |guest| guest.secret(secret(1))).await;
        let new = restarted.security().expect("it has a secret").key_in_use();
        let last_steps = async {
            on_every_node(&world, |keys| keys.use_key(new).expect("installed")).await;
            on_every_node(&world, |keys| keys.remove(old).expect("no member uses it")).await;
        };
        call_during(&world, &restarted, last_steps).await.expect("it has the new secret");
        assert_is_refused(&before).await;
    });
}

#[test]
#[ignore = "slow"]
fn no_call_of_a_guest_fails_while_its_cluster_is_given_certificates() {
    check(0..1, |world| async move {
        world.spare_hosts(1);
        let mode = SecurityMode::Required;
        let (plan, _) = begin(&world, Start::Secret(mode)).await;
        let before = connect(&world, |guest| guest.secret(secret(0))).await;
        let start = Start::Certificate { mode, is_transitional: true };
        call_during(&world, &before, restart_all(&world, &plan, start)).await.expect("accepted");

        let own = certificates(GUEST_HOST);
        let restarted = connect(&world, |guest| guest.secret(secret(0)).certificates(own)).await;
        let require = on_every_node(&world, |it| it.require_certificates().expect("all have one"));
        call_during(&world, &restarted, require).await.expect("it has a certificate");
        assert_is_refused(&before).await;
    });
}

#[test]
#[ignore = "slow"]
fn a_guest_is_warned_of_its_certificates_expiry_and_can_renew_it_until_it_is_revoked() {
    const GUEST: u64 = 9;
    const RENEWED: u64 = 19;

    check(0..1, |world| async move {
        world.spare_hosts(GUEST_HOST as usize);
        let log = Log::warnings();
        let authority = Authority::new("demo", [1]);
        authority.issue(GUEST, GUEST, secs(100));
        let nodes = authority.cluster(&world, 1, |node| node.add_service(Echo)).await;
        let own = authority.certificates(GUEST);
        let guest = connect(&world, |guest| guest.secret(secret(0)).certificates(own)).await;

        log.take("");
        world.run_for(secs(65)).await;
        assert_eq!(log.take("certificate expires in").len(), 1, "it warns again while it runs");

        authority.issue(GUEST, RENEWED, FOR_EVER);
        let security = guest.security().expect("encrypted");
        assert!(security.reload_certificates().expect("the files are good"));
        call_during(&world, &guest, world.run_for(secs(40))).await.expect("it is renewed");

        authority.revoke(&[RENEWED]);
        reload(&nodes);
        world.run_for(secs(1)).await;
        assert_is_refused(&guest).await;
    });
}
