//! Real processes on loopback, each a member with one thread and default settings:
//! `cargo bench -p chinwag-benches --bench scale`. It needs Linux, and about 6 GB for 1,000
//! members.
//!
//! Each cluster forms, idles, loses one member to `kill -9`, and then a tenth to leaves. Every wait
//! is bounded, and one that runs out is reported with its bound.

#[path = "scale/fleet.rs"]
mod fleet;
#[path = "scale/member.rs"]
mod member;

use std::net::SocketAddr;
use std::time::Duration;

use chinwag_benches::args::Common;
use chinwag_benches::table::{Better, Role, Table};
use clap::Parser;

use self::fleet::Fleet;

type Failure = Box<dyn std::error::Error>;

/// The longest wait for the members to agree, or for the host to be calm.
const WAIT_MAX: Duration = Duration::from_secs(90);

#[derive(Parser)]
struct Args {
    #[command(flatten)]
    common: Common,
    /// The sizes of the clusters
    #[arg(long, value_delimiter = ',', default_value = "100,300,1000")]
    #[arg(value_parser = clap::value_parser!(u16).range(10..))]
    members: Vec<u16>,
    /// Each member also runs the registry, topics and leases
    #[arg(long)]
    extensions: bool,
    /// After forming, the members get this many different nice values, so that some starve
    #[arg(long, default_value = "1", value_parser = clap::value_parser!(u8).range(1..=20))]
    priorities: u8,
    /// Runs the member with this id, in place of the bench
    #[arg(long, hide = true)]
    id: Option<u64>,
    #[arg(long, hide = true)]
    seed: Option<SocketAddr>,
}

fn main() -> Result<(), Failure> {
    let args = Args::parse();
    if let Some(id) = args.id {
        return member::run(id, args.members[0].into(), args.seed, args.extensions);
    }
    let mut table =
        Table::new("scale", "Real processes on one host", "see each row", Better::Lower).about(
            "The host is calm once three seconds in a row take under 1.5 times the idle CPU, \
             and under half of the CPU that was spare.",
        );
    let count = if args.common.quick || args.common.test { 1 } else { args.members.len() };
    for &members in &args.members[..count] {
        for (row, value) in measure(members.into(), &args)? {
            table.add(Role::Chinwag, row, &format!("{members} members"), vec![value]);
        }
    }
    args.common.report(vec![table]);
    Ok(())
}

/// Returns the number of live members after forming, after the kill, and after the leaves.
fn sizes(members: usize) -> [usize; 3] {
    [members, members - 1, members - 1 - members / 10]
}

fn measure(members: usize, args: &Args) -> Result<Vec<(&'static str, f64)>, Failure> {
    let mut fleet = Fleet::start(members, args.extensions)?;
    let mut rows = vec![("seconds to form", fleet.agreement()?)];
    fleet.cores_during(Duration::from_secs(15))?;
    rows.push(("descriptors of a member, 15 s later", fleet.descriptors()?));
    fleet.spread_priorities(args.priorities.into())?;
    fleet.cores_during(Duration::from_secs(15))?;

    let before = fleet.bytes_sent()?;
    let idle = fleet.cores_during(Duration::from_secs(10))?;
    let after = fleet.bytes_sent()?;
    rows.extend([
        ("cores used while idle", idle),
        ("idle bytes a second of a member", (after - before) / 10.0),
    ]);

    fleet.kill_last();
    rows.push(("seconds until calm after a kill", fleet.calm(idle)?));
    rows.push(("seconds until all know of the kill", fleet.agreement()?));
    rows.push(("bytes of a member until then", fleet.bytes_sent()? - after));

    fleet.shrink_to(sizes(members)[2])?;
    rows.push(("seconds until calm after a tenth leaves", fleet.calm(idle)?));
    rows.push(("seconds until all know of the leaves", fleet.agreement()?));
    rows.push(("live members declared dead", fleet.false_deaths() as f64));
    Ok(rows)
}
