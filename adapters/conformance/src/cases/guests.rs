//! Guests: programs that call members without joining (`docs/protocol.md` §5.15).

use std::assert_matches;
use std::time::Duration;

use chinwag::error::ConnectError;
use chinwag::protocol::rpc;
use chinwag::server::{CallInfo, Interceptor, Role};
use chinwag::{
    Code, Config, Consistency, Context, Event, Guest, Node, Service, Status, View, message, service,
};

use crate::Host;
use crate::flows::{Count, Flows, Then};
use crate::patient_nodes::cluster;
use crate::probe::{Echo, PATIENCE, Probe, cluster_with, echo, sees, start_with};

/// Returns the caller's id and whether it is a guest.
#[message(name = "who am i", reply = (u64, bool))]
struct WhoAmI;

/// The service that a case restricts to members.
struct Door;

#[service(name = "door")]
impl Door {
    async fn who_am_i(&self, cx: &Context, _: View<WhoAmI>) -> (u64, bool) {
        let caller = cx.caller();
        assert_ne!(caller.addr.port(), 0, "it comes from somewhere");
        (caller.id.get(), caller.is_guest)
    }
}

/// An interceptor that refuses calls from guests to the named service.
struct MembersAlone(&'static str);

impl Interceptor for MembersAlone {
    fn before(&self, call: &mut CallInfo) -> Result<(), Status> {
        if call.is_guest() && call.service() == self.0 {
            return Err(Status::new(Code::AppError, "for members alone"));
        }
        Ok(())
    }
}

/// A guest of the cluster `test` that is configured with `seeds`.
pub(crate) async fn guest(host: &dyn Host, seeds: &[&Node]) -> Result<Guest, ConnectError> {
    let seeds = seeds.iter().map(|node| node.advertised_addr().to_string());
    let builder = Guest::builder(seeds).cluster("test");
    let builder = match host.secret() {
        Some(secret) => builder.secret(secret),
        None => builder,
    };
    builder.connect_on(host.runtime()).await
}

/// Waits until `guest` knows exactly these members.
async fn knows(guest: &Guest, ids: &[u64]) {
    let known = guest.wait_for(
        |view| view.members().iter().map(|member| member.id.get()).eq(ids.iter().copied()),
        PATIENCE,
    );
    known.await.unwrap_or_else(|error| {
        panic!("{guest:?} knows {ids:?}: {error}, but {:?}", guest.members())
    });
}

/// Covers a standalone node, which is plain RPC, and a cluster of three.
pub async fn a_guest_calls_members_and_is_in_nobodys_view(host: &dyn Host) {
    for count in [1, 3] {
        let nodes = cluster(host, count).await;
        let guest = guest(host, &[&nodes[0].0]).await.expect("connected");
        knows(&guest, &(1..=count).collect::<Vec<_>>()).await;
        assert_eq!(guest.members().live() as u64, count);
        let question = Echo { text: "hello".into() };
        for id in 1..=count {
            let echoed = guest.client::<Probe>(id).timeout(PATIENCE).call(&question).await;
            let echoed = echoed.expect("answered");
            let server = echoed.server.to_native();
            let caller = echoed.caller.to_native();
            assert_eq!((server, caller), (id, guest.id().get()));
        }
        let balanced = guest.balanced::<Probe>().timeout(PATIENCE).call(&question).await;
        assert!(balanced.expect("answered").server >= 1);
        // The guest does not count towards the quorum.
        let quorum = guest.select(Consistency::Quorum).expect("they are there");
        assert_eq!(quorum.len() as u64, count / 2 + 1);
        let answers = guest
            .fan_out::<Probe>(quorum.clone())
            .first_and_cancel_rest(quorum.len(), &question)
            .await;
        assert_eq!(answers.expect("all answer").len(), quorum.len());
        for (node, _) in &nodes {
            assert_eq!(node.members().live() as u64, count, "a guest is no member");
        }
        guest.shutdown().await;
    }
}

/// A guest receives membership changes from one member, its source. It switches to another source
/// when that member is gone.
pub async fn a_guest_follows_the_members(host: &dyn Host) {
    let nodes = cluster_with(host, 3, Config::local()).await;
    let mut nodes: Vec<Node> = nodes.into_iter().map(|(node, _)| node).collect();
    let guest = guest(host, &[&nodes[0]]).await.expect("connected");
    knows(&guest, &[1, 2, 3]).await;
    let mut watch = guest.watch();
    nodes[1].set_metadata_entry("role", "baker").expect("it fits");
    nodes[0].set_metadata_entry("role", "butcher").expect("it fits");
    for (id, role) in [(2, "baker"), (1, "butcher")] {
        let updated = guest.wait_for(
            |view| {
                view.get(id.into()).is_some_and(|member| member.metadata.get("role") == Some(role))
            },
            PATIENCE,
        );
        updated.await.expect("its source reports others, and itself");
    }
    nodes.push(start_with(host, 4, &[&nodes[0]], Config::local()).await);
    knows(&guest, &[1, 2, 3, 4]).await;
    // The next source knows the new member, too.
    for node in &nodes {
        sees(node, 3).await;
    }

    // Drop the source, which is the guest's only seed.
    drop(nodes.remove(0));
    knows(&guest, &[2, 3, 4]).await;
    nodes.remove(0).leave().await.expect("in good order");
    knows(&guest, &[3, 4]).await;
    let mut gone = Vec::new();
    while let Some(event) = watch.try_next() {
        match event {
            Event::Died(member) => gone.push((member.id.get(), "died")),
            Event::Left(member) => gone.push((member.id.get(), "left")),
            _ => {}
        }
    }
    // The guest may get an event twice if the next source learned of the change later.
    gone.sort_unstable();
    gone.dedup();
    assert_eq!(gone, [(1, "died"), (2, "left")]);
}

/// A handler recognizes a guest by its context, and an interceptor can close a service to guests.
pub async fn services_tell_guests_from_members(host: &dyn Host) {
    let nodes = cluster(host, 2).await;
    let node = &nodes[0].0;
    node.add_service(Door).expect("added");
    let guest = guest(host, &[node]).await.expect("connected");
    let by_guest = guest.client::<Door>(1).timeout(PATIENCE);
    let by_member = nodes[1].0.client::<Door>(1).timeout(PATIENCE);
    let answer = by_guest.call(&WhoAmI).await.expect("let in");
    assert_eq!((answer.0.to_native(), answer.1), (guest.id().get(), true));
    let answer = by_member.call(&WhoAmI).await.expect("let in");
    assert_eq!((answer.0.to_native(), answer.1), (2, false));

    node.add_interceptor(Role::Inbound, MembersAlone(Door::NAME));
    let refused = by_guest.call(&WhoAmI).await.expect_err("for members alone");
    assert_eq!((refused.code, &*refused.message), (Code::AppError, "for members alone"));
    assert!(by_member.call(&WhoAmI).await.is_ok());
    assert!(guest.client::<Probe>(1).call(&Echo { text: "hello".into() }).await.is_ok());
}

/// A guest with a member's id neither replaces that member nor receives its calls
/// (`docs/protocol.md` §5.15.2).
pub async fn a_guest_with_the_id_of_a_member_takes_nothing(host: &dyn Host) {
    let nodes = cluster(host, 2).await;
    let mut guests = Vec::new();
    // The guest sees both members, including the one with its own id.
    for (node, _) in &nodes {
        let builder = Guest::builder([node.advertised_addr().to_string()]).cluster("test").id(2);
        let builder = match host.secret() {
            Some(secret) => builder.secret(secret),
            None => builder,
        };
        let guest = builder.connect_on(host.runtime()).await.expect("connected");
        assert_eq!(guest.select(Consistency::All).map(|all| all.len()), Ok(2));
        for id in [1, 2] {
            let echoed = guest.client::<Probe>(id).call(&Echo { text: "hello".into() }).await;
            let echoed = echoed.expect("answered");
            assert_eq!((echoed.server.to_native(), echoed.caller.to_native()), (id, 2));
        }
        guests.push(guest);
    }
    assert_eq!(echo(&nodes[0].0, 2).await, Ok((1, 2)), "the member is called, not the guest");
    let mut watch = nodes[0].0.watch();
    nodes[0].0.sleep(Duration::from_millis(300)).await;
    assert!(watch.try_next().is_none(), "nobody is in conflict with anybody");
}

/// A guest's streams use the same connections and flow control as a member's.
pub async fn a_guest_takes_streams(host: &dyn Host) {
    let nodes = cluster(host, 1).await;
    nodes[0].0.add_service(Flows::default()).expect("added");
    let guest = guest(host, &[&nodes[0].0]).await.expect("connected");
    let count = Count { to: 100, chunk_len: 10_000, then: Then::Answer };
    let client = guest.client::<Flows>(1).timeout(PATIENCE);
    let mut stream = client.open(&count).await.expect("open");
    let mut chunks = 0;
    while let Some(chunk) = stream.next().await {
        assert_eq!(chunk.expect("a chunk").len(), 10_000);
        chunks += 1;
    }
    assert_eq!(chunks, 100);
    stream.reply().await.expect("answered");
}

/// A leave does not wait for the stream that sends membership changes to a guest.
pub async fn a_leave_does_not_wait_for_guests(host: &dyn Host) {
    let nodes = cluster(host, 2).await;
    let guest = guest(host, &[&nodes[0].0]).await.expect("connected");
    let begun = host.runtime().now().mono;
    nodes[0].0.leave().await.expect("in good order");
    let took = host.runtime().now().mono.since(begun);
    assert!(took < rpc::Config::default().drain_timeout, "{took:?}");
    knows(&guest, &[2]).await;
    sees(&nodes[1].0, 0).await;
}

/// The error lists the seeds that the guest tried, and why each failed.
pub async fn a_guest_that_reaches_nobody_says_why(host: &dyn Host) {
    let nobody = Guest::builder(Vec::<String>::new()).connect_on(host.runtime()).await;
    assert!(nobody.expect_err("no seeds").to_string().contains("give it a seed"));
    let portless = Guest::builder(["somewhere"]).connect_on(host.runtime()).await;
    assert_matches!(portless.expect_err("which port?"), ConnectError::Start(_));

    let nodes = cluster(host, 1).await;
    let addr = nodes[0].0.local_addr().to_string();
    let foreign = Guest::builder([&*addr]).cluster("another");
    let foreign = match host.secret() {
        Some(secret) => foreign.secret(secret),
        None => foreign,
    };
    let error = foreign.connect_on(host.runtime()).await.expect_err("another cluster");
    let ConnectError::Refused(tried) = &error else { panic!("{error}") };
    assert_eq!(tried.len(), 1);
    assert!(tried[0].0 == addr, "{error}");
    if host.secret().is_none() {
        assert!(error.to_string().contains("test"), "it names the cluster that is there: {error}");
    }
    nodes[0].0.shutdown().await;
    let error = guest(host, &[&nodes[0].0]).await.expect_err("nobody is there");
    assert!(error.to_string().starts_with("no member answered: "), "{error}");
}
