//! Plays a [`Plan`]: bursts of work with their incidents, and then a calm minute.

mod incidents;

use std::collections::BTreeMap;
use std::future::Future;
use std::time::Duration;

use chinwag::node_runtime::JoinHandle;
use chinwag_sim::{millis, secs};
use futures_util::future::{Either, join, join_all, select};

use super::body::LEN_MAX;
use super::load::Load;
use super::op::{GUEST, Host, NODES, RunId, id_of};
use super::plan::{Burst, Dice, Plan, Rest};
use super::record::{History, Record};
use super::stage::Stage;
use super::task::Task;

const TASKS: Host = 20;
/// How long the story waits for anything before it calls that a hang.
const WAIT_MAX: Duration = secs(200);
/// How long a failed dial delays the next one at most, with a margin.
const REDIAL: Duration = secs(3);

pub(super) async fn play(stage: &impl Stage, plan: &Plan) -> History {
    let story = Story { stage, plan, record: &stage.cast().record };
    if story.play().await.is_err() {
        story.record.history().remains.push("the story has waited in vain".into());
    }
    let mut history = story.record.history().clone();
    history.disorders.clone_from(&story.record.causes().disorders);
    stage.guest().shutdown().await;
    for host in 0..NODES {
        stage.stop(host).await;
    }
    history
}

/// Something has not ended within [`WAIT_MAX`].
struct Hang;

struct Story<'a, S> {
    stage: &'a S,
    plan: &'a Plan,
    record: &'a std::sync::Arc<Record>,
}

impl<S: Stage> Story<'_, S> {
    async fn play(&self) -> Result<(), Hang> {
        self.converge().await?;
        let mut tasks: Vec<Option<Task>> = (0..TASKS).map(|_| None).collect();
        let mut subscriptions = Vec::new();
        for burst in &self.plan.bursts {
            let dice = &mut Dice::new(burst.seed);
            subscriptions.extend(self.subscribe(dice.below(GUEST + 1), dice.below(NODES)));
            tasks = self.bounded(self.burst(burst, dice, tasks)).await??;
            self.converge().await?;
            self.record.close_all(if self.plan.is_simulated { REDIAL } else { Duration::ZERO });
            subscriptions.extend(self.rest(burst.rest).await?);
        }
        drop(tasks);
        self.bounded(join_all(subscriptions)).await?;
        self.probe().await?;
        if self.plan.is_simulated {
            self.stage.sleep(secs(60)).await;
        }
        self.find_remains().await;
        Ok(())
    }

    /// Runs the tasks beside the incidents, and returns those whose processes still run.
    async fn burst(
        &self,
        burst: &Burst,
        dice: &mut Dice,
        tasks: Vec<Option<Task>>,
    ) -> Result<Vec<Option<Task>>, Hang> {
        // The first new task of a process makes the clients that its siblings share.
        let mut firsts = BTreeMap::<RunId, Task>::new();
        let start = |(index, kept): (Host, Option<Task>)| {
            let host = index % (GUEST + 1);
            let party = self.stage.party(host).expect("everybody runs between bursts");
            let (run, runtime) = (self.record.run_on(host), party.runtime());
            let first = || Task::new(party.clone(), self.record, run, self.plan.is_simulated);
            let new = || firsts.entry(run).or_insert_with(first).sibling(party.clone());
            let task = kept.filter(|task| task.run == run).unwrap_or_else(new);
            runtime.spawn(task.work(burst.clone(), dice.split()))
        };
        let tasks = join_all((0..).zip(tasks).map(start));
        drop(firsts);
        let incidents = burst.incidents.iter().map(async |&(delay, incident)| {
            self.stage.sleep(delay).await;
            self.happen(incident).await
        });
        let (tasks, incidents) = join(tasks, join_all(incidents)).await;
        incidents.into_iter().collect::<Result<(), Hang>>()?;
        Ok(tasks.into_iter().map(Result::ok).collect())
    }

    async fn rest(&self, rest: Rest) -> Result<Option<JoinHandle<()>>, Hang> {
        match rest {
            Rest::For(time) => {
                self.stage.sleep(time).await;
                Ok(None)
            }
            Rest::Crossing { link: (one, other), after } => {
                self.stage.sleep(REDIAL).await;
                self.bounded(join_all(self.spawn((one, other), Load::call))).await?;
                self.stage.sleep(after).await;
                Ok(self.subscribe(other, one))
            }
        }
    }

    /// Starts a subscription, which outlasts `drain_timeout` in the simulator.
    fn subscribe(&self, from: Host, to: Host) -> Option<JoinHandle<()>> {
        let hold = if self.plan.is_simulated { secs(10) } else { millis(100) };
        self.spawn((from, to), |load| load.subscribe(4, hold))
    }

    /// Checks that every caller can again use its full capacity at every node.
    async fn probe(&self) -> Result<(), Hang> {
        self.wait_until(|| self.record.history().ops.iter().all(|op| op.is_over())).await?;
        if self.plan.is_simulated {
            self.stage.sleep(REDIAL).await;
        }
        let slots = self.plan.few_slots().unwrap_or(1);
        let pairs = (0..=GUEST).flat_map(|from| (0..NODES).map(move |to| (from, to)));
        let probes = pairs.filter_map(|(from, to)| {
            let len = if (from + 1) % (GUEST + 1) == to { LEN_MAX } else { 10_000 };
            self.spawn((from, to), |load| load.probe(slots, len))
        });
        self.bounded(join_all(probes)).await.map(drop)
    }

    async fn find_remains(&self) {
        let remains = || {
            let parties = (0..=GUEST).filter_map(|host| Some((host, self.stage.party(host)?)));
            let methods = parties.flat_map(|(host, party)| {
                party.stats().methods.into_iter().map(move |method| (host, method))
            });
            let ours = methods.filter(|(_, it)| ["quick", "slow", "forward"].contains(&it.service));
            let open = ours.filter(|(_, method)| method.in_flight > 0);
            let mut remains: Vec<_> = open
                .map(|(host, it)| format!("host {host} counts open calls of {}", it.method))
                .collect();
            let held = self.record.bodies_held();
            remains.extend((held > 0).then(|| format!("{held} request bodies are still held")));
            remains
        };
        if !self.plan.is_simulated {
            _ = self.wait_until(|| remains().is_empty()).await;
        }
        let remains = remains();
        self.record.history().remains.extend(remains);
    }

    /// Starts a task of the first host's process, if that runs, knows the second and does not leave.
    fn spawn<F: Future<Output = ()> + Send + 'static>(
        &self,
        (from, to): (Host, Host),
        task: impl FnOnce(Load) -> F,
    ) -> Option<JoinHandle<()>> {
        let party = self.stage.party(from).filter(|party| !party.is_leaving())?;
        party.members().get(id_of(to).into())?;
        let (runtime, run) = (party.runtime(), self.record.run_on(from));
        Some(runtime.spawn(task(Load { party, record: self.record.clone(), run, to })))
    }

    /// Waits until everybody holds the present run of every node as alive.
    async fn converge(&self) -> Result<(), Hang> {
        let sees = |observer: Host, host: Host| {
            let (view, node) = (self.stage.party(observer)?.members(), self.stage.node(host)?);
            let member = view.get(id_of(host).into())?;
            (member.epoch == node.epoch() && member.state == chinwag::cluster::State::Alive)
                .then_some(())
        };
        let sees_all = |observer| (0..NODES).all(|host| sees(observer, host).is_some());
        self.wait_until(|| (0..=GUEST).all(sees_all)).await
    }

    async fn wait_until(&self, condition: impl Fn() -> bool) -> Result<(), Hang> {
        let interval = if self.plan.is_simulated { millis(250) } else { millis(10) };
        self.bounded(async {
            while !condition() {
                self.stage.sleep(interval).await;
            }
        })
        .await
    }

    async fn bounded<T>(&self, work: impl Future<Output = T>) -> Result<T, Hang> {
        match select(Box::pin(work), Box::pin(self.stage.sleep(WAIT_MAX))).await {
            Either::Left((result, _)) => Ok(result),
            Either::Right(_) => Err(Hang),
        }
    }
}
