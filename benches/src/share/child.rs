//! The child process of the bench `share`, which has a counting allocator.
//!
//! `share-child entries|topics COUNT` prints the microseconds of CPU and the heap bytes for each
//! one, of two simulated nodes together.

use std::alloc::System;
use std::assert_matches;
use std::sync::Mutex;

use chinwag::Node;
use chinwag_share::{Change, Item, RegistryExtension, TopicsExtension};
use chinwag_sim::{check, secs};
use clap::{Parser, ValueEnum};
use cpu_time::ProcessTime;
use stats_alloc::{Region, StatsAlloc};

/// The figures of the last run. The simulator runs a seed twice.
static FIGURES: Mutex<[f64; 2]> = Mutex::new([0.0; 2]);

#[derive(Clone, Copy, Parser)]
struct Args {
    kind: Kind,
    count: u32,
}

#[derive(Clone, Copy, ValueEnum)]
enum Kind {
    Entries,
    Topics,
}

/// Measures what the command line names. `allocator` must be the global allocator.
#[expect(clippy::print_stdout, reason = "what it is for")]
pub fn main(allocator: &'static StatsAlloc<System>) {
    let Args { kind, count } = Args::parse();
    check(1..2, |world| async move {
        let boot = |node: Node| async move {
            let registry = node.add_extension(RegistryExtension::new()).await?;
            node.add_extension(TopicsExtension::new()).await.map(|topics| (registry, topics))
        };
        let (_, handles) = world.cluster_of(2, boot).await;
        let [writer, reader] = [0, 1].map(|host| handles.get(host).expect("it runs"));
        world.run_for(secs(10)).await;
        let (mut changes, mut subscriptions) = (reader.0.watch(""), Vec::new());
        let (region, began) = (Region::new(allocator), cpu_micros());
        let names = (0..count).map(|number| format!("item/{number:06}"));
        match kind {
            Kind::Entries => {
                names.for_each(|key| writer.0.set(key, [7; 16]).expect("it fits"));
                for _ in 0..count {
                    assert_matches!(changes.next().await, Some(Change::Set(_)));
                }
            }
            Kind::Topics => {
                for topic in names.clone() {
                    subscriptions.push(reader.1.subscribe::<u64>(topic).await.expect("it fits"));
                }
                for topic in names {
                    writer.1.publish(topic, &7_u64).await.expect("it fits");
                }
                for subscription in &mut subscriptions {
                    assert_matches!(subscription.next().await, Some(Item::Message { .. }));
                }
            }
        }
        let (micros, change) = (cpu_micros() - began, region.change());
        let bytes = change.bytes_allocated as f64 - change.bytes_deallocated as f64;
        *FIGURES.lock().expect("nobody has panicked") = [micros, bytes];
    });
    let [micros, bytes] = *FIGURES.lock().expect("nobody has panicked");
    println!("{} {}", micros / f64::from(count), bytes / f64::from(count));
}

fn cpu_micros() -> f64 {
    ProcessTime::now().as_duration().as_secs_f64() * 1e6
}
