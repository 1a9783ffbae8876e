//! A box office, written as an ordinary tokio actor behind a chinwag service. Customers hold a
//! seat, pay, and buy it. A hold that is not bought expires, and that is a race.
//!
//! ```sh
//! # On real sockets, where the race is rare:
//! cargo run --example actor --features sim
//! # The simulator finds the race, and shrinks it:
//! cargo run --example actor --features sim -- simulate
//! # With the missing check, all seeds pass:
//! cargo run --example actor --features sim -- simulate fixed
//! ```
//!
//! Add `--features sim` to the command that a failure prints, too.
//!
//! In your own project, call `check` from a `#[test]`. The feature `sim` then belongs into
//! `[dev-dependencies]`, and only tests need `--cfg tokio_unstable`: see `docs/simulation.md`.

use std::collections::BTreeMap;
use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use chinwag::error::AddServiceError;
use chinwag::sim::{World, check, millis, secs};
use chinwag::{Node, Status, View, message, service};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, interval, sleep};

const HOLDS_FOR: Duration = Duration::from_secs(1);

/// Holds a free seat for a customer, and returns its number.
#[message(name = "hold", reply = u32)]
struct Hold {
    customer: u64,
}

/// Buys a held seat, and returns whether the customer has got it.
#[message(name = "buy", reply = bool)]
struct Buy {
    customer: u64,
    seat: u32,
}

/// Whether the actor has the race.
#[derive(Clone, Copy)]
pub(crate) enum Version {
    Racy,
    Fixed,
}

enum Command {
    Hold(Hold, oneshot::Sender<u32>),
    Buy(Buy, oneshot::Sender<bool>),
}

enum Seat {
    Held { by: u64, since: Instant },
    Sold,
}

/// The actor, which owns the seats. It ends when its service is dropped.
async fn actor(mut commands: mpsc::Receiver<Command>, version: Version) {
    let mut seats = BTreeMap::new();
    let mut sweep = interval(HOLDS_FOR / 10);
    loop {
        tokio::select! {
            command = commands.recv() => match command {
                Some(command) => execute(command, &mut seats, version),
                None => return,
            },
            _ = sweep.tick() => seats.retain(|_, seat| match seat {
                Seat::Held { since, .. } => since.elapsed() < HOLDS_FOR,
                Seat::Sold => true,
            }),
        }
    }
}

fn execute(command: Command, seats: &mut BTreeMap<u32, Seat>, version: Version) {
    match command {
        Command::Hold(Hold { customer }, reply) => {
            let seat = (1..).find(|seat| !seats.contains_key(seat)).expect("the hall is large");
            seats.insert(seat, Seat::Held { by: customer, since: Instant::now() });
            _ = reply.send(seat);
        }
        Command::Buy(Buy { customer, seat }, reply) => {
            let may_buy = match version {
                // The hold may have expired, and the seat may be another customer's by now.
                Version::Racy => seats.contains_key(&seat),
                Version::Fixed => {
                    matches!(seats.get(&seat), Some(Seat::Held { by, .. }) if *by == customer)
                }
            };
            if may_buy {
                seats.insert(seat, Seat::Sold);
            }
            _ = reply.send(may_buy);
        }
    }
}

struct BoxOffice(mpsc::Sender<Command>);

#[service(name = "box-office")]
impl BoxOffice {
    async fn hold(&self, hold: View<Hold>) -> Result<u32, Status> {
        let hold = hold.into_owned()?;
        self.ask(|reply| Command::Hold(hold, reply)).await
    }

    async fn buy(&self, buy: View<Buy>) -> Result<bool, Status> {
        let buy = buy.into_owned()?;
        self.ask(|reply| Command::Buy(buy, reply)).await
    }
}

impl BoxOffice {
    fn open(node: &Node, version: Version) -> Result<(), AddServiceError> {
        let (commands, inbox) = mpsc::channel(16);
        tokio::spawn(actor(inbox, version));
        node.add_service(Self(commands))
    }

    async fn ask<T>(
        &self,
        command: impl FnOnce(oneshot::Sender<T>) -> Command,
    ) -> Result<T, Status> {
        let (reply, answer) = oneshot::channel();
        // A failed send drops `reply`, so that `answer` fails too.
        _ = self.0.send(command(reply)).await;
        answer.await.map_err(Status::from_error)
    }
}

/// Buys ten seats at the box office of node 1.
async fn shop(node: Node) -> Result<Vec<u32>, Status> {
    let office = node.client::<BoxOffice>(1);
    let customer = node.id().get();
    let mut seats = Vec::new();
    while seats.len() < 10 {
        let seat = office.call(&Hold { customer }).await?.to_native();
        sleep(Duration::from_millis(200)).await; // the payment
        if *office.call(&Buy { customer, seat }).await? {
            seats.push(seat);
        }
    }
    Ok(seats)
}

/// Lets a customer shop on each node, and returns the seats that they have bought.
async fn sell(nodes: &[Node]) -> Result<Vec<u32>, Box<dyn Error>> {
    let customers: Vec<_> =
        nodes.iter().map(|node| node.runtime().spawn(shop(node.clone()))).collect();
    let mut sold = Vec::new();
    for customer in customers {
        for seat in customer.await?? {
            assert!(!sold.contains(&seat), "seat {seat} was sold twice");
            sold.push(seat);
        }
    }
    Ok(sold)
}

#[tokio::main]
pub(crate) async fn on_real_sockets(version: Version) -> Result<Vec<u32>, Box<dyn Error>> {
    let mut nodes: Vec<Node> = Vec::new();
    for id in 1..=3 {
        let seeds = nodes.iter().map(|node| node.local_addr().to_string());
        let builder = chinwag::tokio::Node::builder(id, "127.0.0.1:0".parse()?).seeds(seeds);
        let node = builder.start().await?;
        BoxOffice::open(&node, version)?;
        node.wait_for(|members| members.live() > nodes.len(), Duration::from_secs(30)).await?;
        nodes.push(Node::clone(&node));
    }
    sell(&nodes).await
}

pub(crate) async fn in_the_simulator(world: World, version: Version) {
    world.use_tokio().await;
    let nodes = world.cluster(3, move |node: &Node| BoxOffice::open(node, version)).await;
    let up_to = |most| millis(world.choose(most).into());
    let sometime = || world.at(world.now() + up_to(2_000)).lasting(up_to(1_500));
    sometime().pause(1);
    sometime().partition([0], [2]);
    sometime().loss(0.05);
    sometime().delay(millis(20), millis(20));
    sell(&nodes).await.expect("no fault outlasts a call's timeout");
    world.calm().converges_within(secs(60)).await;
}

#[allow(clippy::print_stderr, reason = "returning the error would print it with `Debug`")]
fn main() -> ExitCode {
    let Err(error) = run() else { return ExitCode::SUCCESS };
    eprintln!("error: {error}");
    ExitCode::FAILURE
}

#[allow(clippy::print_stdout, reason = "an example speaks to its user")]
fn run() -> Result<(), Box<dyn Error>> {
    match std::env::args().skip(1).collect::<Vec<_>>().join(" ").as_str() {
        "" => println!("sold the seats {:?}", on_real_sockets(Version::Racy)?),
        "simulate" => check(0..100, |world| in_the_simulator(world, Version::Racy)),
        "simulate fixed" => check(0..100, |world| in_the_simulator(world, Version::Fixed)),
        _ => return Err("usage: actor [simulate [fixed]]".into()),
    }
    println!("actor: no seat was sold twice");
    Ok(())
}
