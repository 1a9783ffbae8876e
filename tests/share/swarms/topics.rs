//! The oracle of the topics:
//!
//! - A subscription gets each publisher's messages in order, and none twice.
//! - If a subscription skips messages, it gets a gap after they were published, and before that
//!   publisher's next message.
//! - After the faults, each subscription has got a gap after the last message that it lost from
//!   each publisher. A publisher is excused only if it has stopped, it was never in the
//!   subscriber's view (even as dead or left), and the subscriber saw no earlier run of its id die.
//! - If keys rotate and nothing else goes wrong, a subscriber that reads promptly gets no gap.
//! - A subscriber's clock has passed the timestamp that a message carries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::cluster::{Epoch, State};
use chinwag::{Member, NodeId, Timestamp, Watch, message};
use chinwag_share::{Item, TopicsExtension};
use chinwag_sim::{millis, secs};
use chinwag_tests::cases::{case, check_cases, combine};
use chinwag_tests::chaos;
use chinwag_tests::seeds;

use super::super::cluster::{Cluster, Process, lock};
use super::causes::Causes;
use super::{HOSTS, SETTLES_WITHIN, Trouble, run_under_chaos};

const TOPICS: [&str; 2] = ["kept", "renewed"];

#[message]
struct Note {
    publisher: u32,
    /// Counts from 1, for each publisher and topic.
    number: u32,
    sent: Timestamp,
    padding: String,
}

/// A logical time that orders all events of the test.
type Tick = u64;

type Run = (NodeId, Epoch);

struct Publisher {
    process: Process,
    run: Run,
    causes: Causes,
    /// When each message of each topic was published.
    published: [Vec<Tick>; 2],
}

/// The oracle's record of one subscription.
struct Reader {
    topic: usize,
    /// The number of messages that each publisher had published when `subscribe` returned.
    before: Vec<usize>,
    /// The number of the last message read from each publisher, and when it was read.
    last: BTreeMap<usize, (usize, Tick)>,
    last_gaps: BTreeMap<NodeId, Tick>,
    /// The subscriber's membership events since `subscribe` returned.
    watch: Watch,
    /// The publishers that the view listed as dead or left, sampled at each item and at the end.
    gone: BTreeSet<Run>,
}

#[derive(Default)]
struct Oracle {
    publishers: Vec<Publisher>,
    /// The subscriptions that are open, by their process and topic.
    readers: BTreeMap<(usize, usize), Reader>,
    tick: Tick,
    has_begun: bool,
    is_over: bool,
    messages: usize,
    gaps: usize,
}

type Shared = Arc<Mutex<Oracle>>;

impl Oracle {
    fn tick(&mut self) -> Tick {
        self.tick += 1;
        self.tick
    }

    fn subscribed(&mut self, me: usize, topic: usize, watch: Watch) {
        let before = self.publishers.iter().map(|it| it.published[topic].len()).collect();
        let (last, last_gaps, gone) = Default::default();
        self.readers.insert((me, topic), Reader { topic, before, last, last_gaps, watch, gone });
    }

    fn read(&mut self, me: usize, topic: usize, item: &Item<Note>) {
        let now = self.tick();
        let reader = self.readers.get_mut(&(me, topic)).expect("it has subscribed");
        reader.note_gone(&self.publishers[me].process);
        let (from, note) = match item {
            Item::Message { from, body } => (from, body),
            Item::Gap { from, .. } => {
                self.gaps += usize::from(self.has_begun);
                reader.last_gaps.insert(*from, now);
                return;
            }
        };
        self.messages += 1;
        self.publishers[me].causes.assert_passed(note.sent.to_native());
        let (of, number) = (note.publisher.to_native() as usize, note.number.to_native() as usize);
        let publisher = &self.publishers[of];
        assert_eq!(*from, publisher.run.0);
        assert!(number <= publisher.published[topic].len(), "its `publish` has not succeeded");
        assert!(
            reader.last.get(&of).is_none_or(|last| last.0 < number),
            "{number} is out of order"
        );
        let (had, since) = reader.position(of);
        if number > had + 1 {
            let due = since.max(publisher.published[topic][number - 2]);
            let is_reported = reader.last_gaps.get(from) > Some(&due);
            assert!(is_reported, "{number} of {from} follows {had} without a gap");
        }
        reader.last.insert(of, (number, now));
    }

    /// Checks that each open subscription has read each known publisher's last message, or a later
    /// gap. A cache that evicts a value at each message, and is cleared at each gap, is then fresh.
    fn assert_no_cache_is_stale(&mut self) {
        for ((me, _), reader) in &mut self.readers {
            if self.publishers[*me].process.node.upgrade().is_none() {
                continue;
            }
            reader.note_gone(&self.publishers[*me].process);
            let (seen, died) = reader.runs_in_view();
            for (of, publisher) in self.publishers.iter().enumerate() {
                let (published, (had, since)) =
                    (&publisher.published[reader.topic], reader.position(of));
                let Some(&last) = published.last().filter(|_| published.len() > had) else {
                    continue;
                };
                let (from, count) = (publisher.run.0, published.len());
                let is_known = publisher.process.node.upgrade().is_some()
                    || seen.contains(&publisher.run)
                    || reader.gone.contains(&publisher.run)
                    || died.iter().any(|run| run.0 == from && *run < publisher.run);
                let is_cleared = reader.last_gaps.get(&from) > Some(&last.max(since));
                assert!(
                    is_cleared || !is_known,
                    "{had} of the {count} of {from} have come, and no gap"
                );
            }
            let missing = self.publishers[*me].process.topics.missing_publishers();
            assert_eq!(missing, [], "after the faults, every publisher is back");
        }
    }
}

impl Reader {
    fn note_gone(&mut self, own: &Process) {
        let Some(view) = own.node.upgrade().map(|node| node.members()) else { return };
        let gone = view.gone().iter().filter(|it| it.member.has("chinwag.topics", "1"));
        self.gone.extend(gone.map(|it| (it.member.id, it.member.epoch)));
    }

    /// Returns the number of the last message read from `publisher`, and when it was read. Before
    /// the first read, returns the number of messages that preceded the subscription, and tick 0.
    fn position(&self, publisher: usize) -> (usize, Tick) {
        let before = self.before.get(publisher).copied().unwrap_or(0);
        self.last.get(&publisher).copied().unwrap_or((before, 0))
    }

    /// Returns the publishers that have been live in the view, and those that were declared dead.
    fn runs_in_view(&mut self) -> (BTreeSet<Run>, BTreeSet<Run>) {
        let mut members = self.watch.members().members().to_vec();
        let events = std::iter::from_fn(|| self.watch.try_next());
        members.extend(events.filter_map(|event| event.member().cloned()));
        members.retain(|member| member.has("chinwag.topics", "1") && member.state != State::Left);
        let (live, dead): (Vec<_>, Vec<_>) = members.iter().partition(|it| it.state.is_live());
        let runs = |all: Vec<&Member>| all.iter().map(|it| (it.id, it.epoch)).collect();
        (runs(live), runs(dead))
    }
}

async fn publish(oracle: Shared, process: Process, me: usize) {
    let runtime = process.node.runtime();
    let mut rng = runtime.rng();
    // A later message would reveal the loss of an earlier one, so about half of the restarted
    // processes publish nothing.
    let is_quiet = lock(&oracle).has_begun && rng.below(2) == 0;
    while !is_quiet && !lock(&oracle).is_over {
        let topic = rng.index(TOPICS.len());
        for _ in 0..=rng.below(3) {
            let number = lock(&oracle).publishers[me].published[topic].len() + 1;
            let [publisher, number] = [me, number].map(|it| u32::try_from(it).expect("few"));
            let padding = " ".repeat(if rng.below(60) == 0 { 50_000 } else { 0 });
            let sent = lock(&oracle).publishers[me].causes.stamp();
            let note = Note { publisher, number, sent, padding };
            let result = match rng.below(2) {
                0 => process.topics.publish(TOPICS[topic], &note).await,
                _ => process.topics.publish_now(TOPICS[topic], &note),
            };
            if result.is_err() {
                return;
            }
            let oracle = &mut *lock(&oracle);
            let now = oracle.tick();
            oracle.publishers[me].published[topic].push(now);
        }
        let most = [2, 500][rng.index(2)];
        runtime.sleep(millis(rng.below_u64(most))).await;
    }
}

/// Reads one topic. The second topic's subscription is replaced now and then.
async fn read(oracle: Shared, process: Process, me: usize, topic: usize, is_prompt: bool) {
    let runtime = process.node.runtime();
    let mut rng = runtime.rng();
    while let Ok(mut notes) = process.topics.subscribe::<Note>(TOPICS[topic]).await {
        let Some(watch) = process.node.upgrade().map(|node| node.watch()) else { return };
        lock(&oracle).subscribed(me, topic, watch);
        while topic == 0 || rng.below(15) > 0 {
            let Some(item) = notes.next().await else { break };
            lock(&oracle).read(me, topic, &item);
            if !is_prompt && rng.below(300) == 0 && !lock(&oracle).is_over {
                runtime.sleep(secs(10)).await;
            }
        }
        lock(&oracle).readers.remove(&(me, topic));
        drop(notes);
        runtime.sleep(millis(rng.below_u64(2))).await;
    }
}

fn program(oracle: &Shared, process: &Process, trouble: Trouble) {
    let node = process.node.upgrade().expect("it runs");
    let (me, run) = (lock(oracle).publishers.len(), (node.id(), node.epoch()));
    let published = Default::default();
    let causes = Causes::of(&node, trouble);
    lock(oracle).publishers.push(Publisher { process: process.clone(), run, causes, published });
    node.spawn(publish(oracle.clone(), process.clone(), me));
    for topic in 0..TOPICS.len() {
        node.spawn(read(oracle.clone(), process.clone(), me, topic, trouble == Trouble::Keys));
    }
}

#[test]
#[ignore = "slow"]
fn the_topics_keep_their_promises() {
    check_cases(seeds!(quick: 4, whole: 42), &Trouble::cases(), |world, trouble| async move {
        let oracle = Shared::default();
        let shared = oracle.clone();
        let settings = TopicsExtension::new().lag_len_max(256 << 10);
        let cluster =
            Cluster::running(&world, HOSTS, settings, move |it| program(&shared, it, trouble))
                .await;
        lock(&oracle).has_begun = true;
        trouble.strike(&cluster).await;
        lock(&oracle).is_over = true;
        world.run_for(secs(SETTLES_WITHIN)).await;
        let oracle = &mut *lock(&oracle);
        oracle.assert_no_cache_is_stale();
        assert!(oracle.messages > 100, "the run is no empty one");
        assert!(trouble != Trouble::Keys || oracle.gaps == 0, "new keys have caused a gap");
    });
}

#[test]
#[ignore = "slow"]
fn the_topics_keep_their_promises_under_chaos() {
    #[derive(Clone, Copy)]
    struct Setup {
        time: Duration,
        has_quiet: bool,
    }

    let publishers = [case("all processes publish", [0], false), case("some are quiet", [1], true)];
    let cases = combine(&chaos::times(), &publishers, |time, has_quiet| Setup { time, has_quiet });

    let seeds = seeds!(quick: 3, whole: 30);
    check_cases(seeds, &cases, |world, Setup { time, has_quiet }| async move {
        let oracle = Shared::default();
        let shared = oracle.clone();
        lock(&oracle).has_begun = has_quiet;
        run_under_chaos(&world, time, move |it| program(&shared, it, Trouble::Swarm)).await;
        lock(&oracle).is_over = true;
        world.run_for(secs(SETTLES_WITHIN)).await;
        lock(&oracle).assert_no_cache_is_stale();
    });
}
