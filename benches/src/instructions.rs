//! `cargo bench -p chinwag-benches --bench instructions [-- --json FILE]`: how many instructions
//! single cases take, counted by valgrind's callgrind. The counts are repeatable, even on a busy
//! host.
//!
//! The bench runs itself under valgrind twice per case, with two iteration counts. Taking the
//! difference removes the cost of startup and preparation. gungraun has more features, but needs a
//! second program installed in a matching version.

use std::hint::black_box;
use std::num::NonZeroU32;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::{env, fs};

use chinwag_core::__driver::ConnectionExt;
use chinwag_core::__driver::clock::Hlc;
use chinwag_core::clock::{DRIFT_MAX_DEFAULT, SharedHlc};
use chinwag_core::id::NodeId;
use chinwag_core::select::{Consistency, NodeSelector, Picks, Spread, Topology};
use clap::Parser;

use crate::args::Common;
use crate::machines::rpc::{NOW, Pair, body, receive, request};
use crate::machines::stack::Stacks;
use crate::membership::{Make, Peers, UPDATES};
use crate::rpc::{COUNTED, Choosing, TAUGHT, taught_calls};
use crate::table::{Better, Role, Table};

#[derive(Parser)]
#[command(
    about = "Instructions of single cases, counted by callgrind; --quick makes no difference, \
        --test counts one case"
)]
struct Args {
    #[command(flatten)]
    common: Common,
    /// Runs one case, so many times: what this program asks of itself
    #[arg(long, hide = true, num_args = 2)]
    case: Option<Vec<u64>>,
}

/// Members that a machine knows.
const MEMBERS: u64 = 1_000;
/// Iterations of the two runs.
const COUNTS: [u64; 2] = [50, 250];
/// The columns of the tables of calls.
const CALLERS: [(&str, u8); 2] = [("64 callers", 64), ("one caller", 1)];

/// The table that a case belongs in.
#[derive(Clone, Copy)]
enum Topic {
    Membership,
    Core,
    RemoteCall,
    BalancedCall,
}

/// An operation whose instructions are counted.
struct Case {
    group: String,
    name: String,
    role: Role,
    topic: Topic,
    /// The divisor of the count, such as the updates per datagram or the calls per batch.
    by: u64,
    run: Box<dyn Fn(u64)>,
}

/// Runs the bench as the command line says. callgrind writes its files to the folder `scratch`.
#[expect(clippy::print_stdout, reason = "a bench prints what it found")]
pub fn main(peers: &Peers, scratch: &Path) -> ExitCode {
    let args = Args::parse();
    let mut cases = cases(peers);
    if let Some([case, count]) = args.case.as_deref() {
        (cases[usize::try_from(*case).expect("few")].run)(*count);
        return ExitCode::SUCCESS;
    }
    if Command::new("valgrind").arg("--version").output().is_err() {
        println!("instructions: valgrind is not installed, so nothing is counted");
        return ExitCode::SUCCESS;
    }
    if args.common.test {
        cases.truncate(1);
    }
    let mut compared = Table::new(
        "instructions-membership",
        "Instructions of a membership machine",
        "instructions",
        Better::Lower,
    );
    compared = compared.about(COMPARED).base("chinwag");
    let mut core = Table::new(
        "instructions-core",
        "Instructions of chinwag's hot paths",
        "instructions",
        Better::Lower,
    );
    core = core.about(CORE);
    let remote = Table::new(
        "instructions-rpc",
        "Instructions of a remote call",
        "instructions",
        Better::Lower,
    );
    let mut remote = remote.about(REMOTE).base("chinwag");
    let balanced = Table::new(
        "instructions-balanced",
        "Instructions of a balanced call",
        "instructions",
        Better::Lower,
    );
    let mut balanced = balanced.about(BALANCED).base(Choosing::EVERY[0].1);
    for (at, case) in cases.iter().enumerate() {
        let table = match case.topic {
            Topic::Membership => &mut compared,
            Topic::Core => &mut core,
            Topic::RemoteCall => &mut remote,
            Topic::BalancedCall => &mut balanced,
        };
        table.add(case.role, &case.name, &case.group, vec![count(at, scratch) / case.by as f64]);
    }
    args.common.report(vec![compared, core, remote, balanced]);
    ExitCode::SUCCESS
}

const COMPARED: &str = "What a machine that knows 1,000 members executes, counted by callgrind: \
    the same on every run, whatever else the host does. The cases are those of the tables of \
    nanoseconds above.";

const CORE: &str = "Counted by callgrind. A frame is counted without its socket, a call with both \
    machines or stacks in batches of 64, a chunk in batches of 32, a selection from 1,000 members \
    in ten data centres, a stamp with the time given.";

const REMOTE: &str = "An echo of 32 bytes over loopback TCP: both sides and tokio on one thread, \
    without the kernel. The rows are those of the tables of calls above, so the taught call has \
    100 bytes. The nodes' clock is stepped, so that short handlers count as short under callgrind.";

const BALANCED: &str = "The same echo with the selector `Nearest`. The 30 members are in three \
    data centres. Calls that are spread over more connections share fewer writes.";

/// Instructions of an iteration.
fn count(case: usize, scratch: &Path) -> f64 {
    let [few, many] = COUNTS.map(|count| total(case, count, scratch));
    let added = many.checked_sub(few).expect("more iterations take more instructions");

    added as f64 / (COUNTS[1] - COUNTS[0]) as f64
}

/// Instructions of a whole run.
fn total(case: usize, count: u64, scratch: &Path) -> u64 {
    let program = env::current_exe().expect("a program that runs");
    let out = scratch.join(format!("callgrind.{}", std::process::id()));
    let output = Command::new("valgrind")
        .args(["--tool=callgrind", "--dump-line=no", "--dump-instr=no"])
        .arg("--zero-before=*begin_counting*")
        .arg(format!("--callgrind-out-file={}", out.display()))
        .arg(program)
        .args(["--case", &case.to_string(), &count.to_string()])
        .output()
        .expect("valgrind has just printed its version");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}");
    let counted = fs::read_to_string(&out).expect("callgrind has written it");
    let _ = fs::remove_file(&out);
    let totals = counted.lines().find_map(|line| line.strip_prefix("totals: "));
    totals
        .and_then(|total| total.trim().parse().ok())
        .unwrap_or_else(|| panic!("no totals: {said}"))
}

fn cases(peers: &Peers) -> Vec<Case> {
    let mut cases: Vec<Case> = peers.every_make().into_iter().flat_map(membership).collect();
    cases.extend([
        alone("stamp, one owner", 1, |count| {
            let mut clock = Hlc::new(DRIFT_MAX_DEFAULT);
            (0..count).for_each(|_| {
                _ = black_box(clock.tick(black_box(NOW.wall)));
            });
        }),
        alone("stamp, shared", 1, |count| {
            let clock = SharedHlc::new(DRIFT_MAX_DEFAULT);
            (0..count).for_each(|_| {
                _ = black_box(clock.tick(black_box(NOW.wall)));
            });
        }),
        alone("1,000 stamps reserved", 1, |count| {
            let clock = SharedHlc::new(DRIFT_MAX_DEFAULT);
            let thousand = NonZeroU32::new(1_000).expect("not zero");
            (0..count).for_each(|_| {
                _ = black_box(clock.reserve(black_box(NOW.wall), thousand));
            });
        }),
    ]);
    for size in [32, 1_024] {
        cases.push(alone(&format!("frame out, {size} bytes"), 1, move |count| {
            frames_out(size, count);
        }));
        cases.push(alone(&format!("frame in, {size} bytes"), 1, move |count| {
            frames_in(size, count);
        }));
    }
    cases.push(alone("call, both machines", 64, |count| {
        let (mut pair, body) = (Pair::open(), body(32));
        (0..count).for_each(|_| pair.calls(64, &body));
    }));
    cases.push(alone("call, both stacks", 64, |count| {
        let mut stacks = Stacks::join();
        let body = body(32);
        (0..count).for_each(|_| stacks.calls(64, &body));
    }));
    // A batch stays below 8 KiB. glibc copies more with an instruction that callgrind counts once
    // for each byte.
    cases.push(alone("chunk of 100 bytes, both machines", 32, |count| {
        let mut pair = Pair::open();
        let stream = pair.upload();
        (0..count).for_each(|_| pair.chunks(stream, 32, &[1; 100]));
    }));
    cases.push(alone("call to itself", 1, crate::rpc::local_calls));
    cases.push(alone("select one", 1, |count| select(Consistency::One, count)));
    cases.push(alone("select three", 1, |count| select(Consistency::Three, count)));
    cases.extend(remote());
    cases.extend(balanced());
    cases.extend(taught());
    cases
}

fn remote() -> impl Iterator<Item = Case> {
    COUNTED.into_iter().flat_map(|(kind, remote_calls)| {
        CALLERS.map(|(group, callers)| Case {
            group: group.into(),
            name: kind.label.into(),
            role: kind.role,
            topic: Topic::RemoteCall,
            by: callers.into(),
            run: Box::new(move |count| remote_calls(callers.into(), 32, count)),
        })
    })
}

fn balanced() -> impl Iterator<Item = Case> {
    Choosing::EVERY.into_iter().flat_map(|(choosing, name)| {
        CALLERS.map(|(group, callers)| Case {
            group: group.into(),
            name: name.into(),
            role: Role::Chinwag,
            topic: Topic::BalancedCall,
            by: callers.into(),
            run: Box::new(move |count| choosing.run(callers.into(), count)),
        })
    })
}

fn taught() -> [Case; CALLERS.len()] {
    CALLERS.map(|(group, callers)| Case {
        group: group.into(),
        name: TAUGHT.into(),
        role: Role::Chinwag,
        topic: Topic::RemoteCall,
        by: callers.into(),
        run: Box::new(move |count| taught_calls(callers.into(), count)),
    })
}

/// A case of chinwag alone.
fn alone(group: &str, by: u64, run: impl Fn(u64) + 'static) -> Case {
    let (group, name) = (group.into(), "chinwag".into());
    Case { group, name, role: Role::Main, topic: Topic::Core, by, run: Box::new(run) }
}

fn membership(make: Make) -> [Case; 3] {
    let case = |group: &str, by, run: fn(Make, u64)| Case {
        group: group.into(),
        name: make.name.into(),
        role: make.role,
        topic: Topic::Membership,
        by,
        run: Box::new(move |count| run(make, count)),
    };
    [
        case("update, known", UPDATES, |make, count| updates(make, count, false)),
        case("update, new", UPDATES, |make, count| updates(make, count, true)),
        case("ping, answered", 1, |make, count| {
            let mut machine = make.start(MEMBERS);
            let ping = machine.ping();
            (0..count).for_each(|_| {
                _ = black_box(machine.answer(black_box(&ping)));
            });
        }),
    ]
}

/// Applies updates about each member in turn. Both runs prepare the same number of datagrams.
fn updates(make: Make, count: u64, is_new: bool) {
    let mut machine = make.start(MEMBERS);
    let [.., most] = COUNTS;
    let datagrams: Vec<Vec<u8>> = (0..most)
        .map(|at| {
            let round = u32::try_from(at * UPDATES / MEMBERS).expect("few");
            machine.updates(at * UPDATES % MEMBERS, if is_new { 1 + round } else { 0 })
        })
        .collect();
    let count = usize::try_from(count).expect("few");
    datagrams.iter().take(count).for_each(|datagram| machine.hear(black_box(datagram)));
}

fn frames_out(size: u64, count: u64) {
    let mut pair = Pair::open();
    let body = body(size);
    for _ in 0..count {
        pair.out.clear();
        pair.dialer.try_one_way(NOW, request(&body)).expect("there is room");
        black_box(pair.dialer.poll_transmit(NOW, &mut pair.out));
    }
}

fn frames_in(size: u64, count: u64) {
    let mut pair = Pair::open();
    let body = body(size);
    // Take the second frame, since the first also carries the method's name.
    pair.one_way(&body);
    let frame = pair.one_way(&body);
    for _ in 0..count {
        receive(&mut pair.acceptor, &mut pair.acceptor_reads, black_box(&frame));
        black_box(pair.acceptor.poll_event());
    }
}

fn select(level: Consistency, count: u64) {
    const DATA_CENTERS: [&str; 10] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"];
    let members = (1..=MEMBERS).zip(DATA_CENTERS.into_iter().cycle());
    let on = Topology::new(1, NodeId::new(1), "a", members.map(|(id, dc)| (NodeId::new(id), dc)));
    let mut picks = Picks::new();
    for _ in 0..count {
        black_box(Spread.select(black_box(&on), black_box(level), &mut picks))
            .expect("there are enough");
        black_box(&picks);
    }
}
