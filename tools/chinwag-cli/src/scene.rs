//! [`Scene`]: the cluster as it is now, for the live views.

use std::collections::{BTreeMap, VecDeque};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use chinwag_admin::{Count, Counts, GoneMember};
use chinwag_tokio::protocol::time::Now;
use chinwag_tokio::{Event, Member, Snapshot};
use serde::{Serialize, Serializer};
use tokio::signal;
use tokio::sync::{mpsc, watch};
use tokio::time::{MissedTickBehavior, interval};

use crate::gone::{self, death};
use crate::load::{Flow, Load, Looks};
use crate::names::{Names, order};
use crate::session::{Answered, Session, is_answer, reason};

/// How often members are asked what they have counted.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How long a member may take to answer that: a member that hangs delays the figures of all.
const LOOK_TIMEOUT: Duration = Duration::from_secs(2);
/// Events that are kept.
const EVENTS_MAX: usize = 100;
/// Members that are gone and still shown: the latest ones.
const GONE_MAX: usize = 32;
/// Members that are asked who is gone: the oldest ones, which have seen the most.
const WITNESSES: usize = 3;

/// The cluster as it is now.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Scene {
    /// A number that differs from that of the scene before.
    pub(crate) version: u64,
    /// Whether any member has answered the last time. If none has, the members are those that were
    /// known before.
    pub(crate) is_reached: bool,
    pub(crate) cluster: String,
    /// The time of this host, in milliseconds since 1970.
    pub(crate) now_ms: u64,
    /// The live members, in the order of [`order`].
    pub(crate) members: Vec<SceneMember>,
    /// Those that died or left, the latest first.
    pub(crate) gone: Vec<SceneMember>,
    /// Who calls whom.
    pub(crate) calls: Vec<Flow>,
    /// What has happened since the view was opened, the latest first.
    pub(crate) events: VecDeque<Change>,
}

/// A member, live or gone.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct SceneMember {
    #[serde(serialize_with = "as_text")]
    pub(crate) id: u64,
    pub(crate) name: String,
    pub(crate) state: String,
    pub(crate) addr: String,
    pub(crate) data_center: String,
    /// The start of its run, or its end if it is gone, in milliseconds since 1970.
    pub(crate) since_ms: u64,
    /// What it does; `None` before it has answered twice.
    pub(crate) load: Option<Load>,
    /// Why it has not answered the last time.
    pub(crate) error: Option<String>,
    /// Why it is dead, and who saw it; empty if it lives or has left.
    pub(crate) death: String,
}

/// An event about a member.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Change {
    pub(crate) at_ms: u64,
    pub(crate) event: &'static str,
    #[serde(serialize_with = "as_text")]
    pub(crate) id: u64,
    pub(crate) name: String,
    /// Why a member died.
    pub(crate) death: String,
}

/// What all members have answered at one time.
struct Look {
    begun: Now,
    answers: Vec<Answered<Counts>>,
    /// `None` if no member reports.
    gone: Option<Vec<GoneMember>>,
}

/// Publishes the scene whenever it has changed, as long as somebody looks.
pub(crate) fn observe(session: &Session) -> watch::Receiver<Arc<Scene>> {
    let (publisher, scenes) = watch::channel(Arc::default());
    let (sender, looks) = mpsc::channel(1);
    let mut impatient = session.clone();
    impatient.timeout = session.timeout.min(LOOK_TIMEOUT);
    tokio::spawn(look(impatient, sender));
    tokio::spawn(publish(session.clone(), looks, publisher));
    scenes
}

/// Returns when this process is asked to end: by ctrl-C, or by SIGTERM on Unix.
pub(crate) async fn interrupted() {
    let terminated = async {
        #[cfg(unix)]
        if let Ok(mut signals) = signal::unix::signal(signal::unix::SignalKind::terminate()) {
            signals.recv().await;
            return;
        }
        pending::<()>().await;
    };
    tokio::select! {
        Ok(()) = signal::ctrl_c() => {}
        () = terminated => {}
    }
}

async fn look(session: Session, looks: mpsc::Sender<Look>) {
    let mut ticks = interval(LOOK_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let begun = session.guest.now();
        let answers = session.ask_all(&Count).await;
        let answering = answers.iter().filter(|answered| answered.result.is_ok());
        let mut oldest: Vec<_> = answering.map(|it| (it.member.epoch, it.member.id)).collect();
        oldest.sort_unstable();
        oldest.truncate(WITNESSES);
        let (gone, asked) = gone::ask(&session, |id| oldest.iter().any(|it| it.1 == id)).await;
        // A member of an earlier release sends a guest none.
        let is_known = !gone.is_empty() || asked.iter().any(|answered| answered.result.is_ok());
        let gone = is_known.then_some(gone);
        if looks.send(Look { begun, answers, gone }).await.is_err() {
            return;
        }
    }
}

async fn publish(
    session: Session,
    mut looks: mpsc::Receiver<Look>,
    publisher: watch::Sender<Arc<Scene>>,
) {
    let mut events = session.guest.watch();
    let mut observer = Observer::new(&session);
    loop {
        tokio::select! {
            event = events.next() => match event {
                Some(event) => observer.add_event(session.guest.now(), &event),
                None => return,
            },
            look = looks.recv() => match look {
                Some(look) => observer.add_look(look),
                None => return,
            },
            () = publisher.closed() => return,
        }
        let members = session.guest.members();
        publisher.send_replace(observer.scene(session.guest.now(), &members).into());
    }
}

/// What is known beside the guest's own view of the members.
struct Observer {
    /// The id of this guest, whose questions are not shown.
    guest: u64,
    scene: Scene,
    looks: Looks,
    /// What each member does, or why that is not known.
    loads: BTreeMap<u64, Result<Option<Load>, String>>,
}

impl Observer {
    fn new(session: &Session) -> Self {
        let cluster = session.cluster.clone();
        let scene = Scene { cluster, is_reached: true, ..Scene::default() };
        let guest = session.guest.id().get();
        Self { guest, scene, looks: Looks::default(), loads: BTreeMap::new() }
    }

    fn add_event(&mut self, now: Now, event: &Event) {
        let Some(member) = event.member() else { return };
        let change = Change {
            at_ms: now.wall.as_millis(),
            event: event.name(),
            id: member.id.get(),
            name: member.name().into(),
            death: death_of(member),
        };
        if !member.state.is_live() {
            // The members name it at the next look; until then it is known from here.
            self.scene.gone.retain(|gone| gone.id != change.id);
            self.scene.gone.insert(0, SceneMember::new(member, change.at_ms));
        }
        self.scene.events.push_front(change);
        self.scene.events.truncate(EVENTS_MAX);
    }

    fn add_look(&mut self, Look { begun, answers, gone }: Look) {
        self.loads.clear();
        self.scene.calls.clear();
        self.scene.is_reached = answers.iter().any(|answer| match &answer.result {
            Ok(_) => true,
            Err(status) => is_answer(status),
        });
        let runs: Vec<_> = answers.iter().map(|answer| run(&answer.member)).collect();
        self.looks.retain(|run| runs.contains(run));
        for Answered { member, took, result } in answers {
            let load = match result {
                Ok(counts) => Ok(self.looks.add(run(&member), begun.mono + took, counts)),
                Err(status) => Err(reason(&status)),
            };
            let load = load.map(|load| {
                let (load, flows) = load?;
                let is_own = |flow: &Flow| flow.is_guest && flow.from == self.guest;
                self.scene.calls.extend(flows.into_iter().filter(|flow| !is_own(flow)));
                Some(load)
            });
            self.loads.insert(member.id.get(), load);
        }
        if let Some(gone) = gone {
            let begun_ms = begun.wall.as_millis();
            self.scene.gone.retain(|gone| gone.since_ms >= begun_ms);
            for gone in gone.into_iter().take(GONE_MAX) {
                if !self.scene.gone.iter().any(|known| known.id == gone.id) {
                    self.scene.gone.push(SceneMember {
                        death: death(&gone),
                        id: gone.id,
                        name: gone.name,
                        state: gone.state,
                        addr: gone.addr,
                        data_center: gone.data_center,
                        since_ms: begun_ms.saturating_sub(gone.ago_ms),
                        ..SceneMember::default()
                    });
                }
            }
        }
    }

    /// What is known at `now`, when the guest has this view.
    fn scene(&mut self, now: Now, view: &Snapshot) -> Scene {
        self.scene.gone.retain(|gone| view.get(gone.id.into()).is_none());
        self.scene.gone.sort_by_key(|gone| (u64::MAX - gone.since_ms, gone.id));
        self.scene.gone.truncate(GONE_MAX);
        self.scene.now_ms = now.wall.as_millis();
        self.scene.version += 1;
        let mut scene = self.scene.clone();
        let members = view.members().iter().map(|member| {
            let load = self.loads.get(&member.id.get());
            SceneMember {
                load: load.and_then(|load| load.as_ref().ok().copied().flatten()),
                error: load.and_then(|load| load.as_ref().err().cloned()),
                ..SceneMember::new(member, member.epoch.get())
            }
        });
        scene.members = members.collect();
        scene.members.sort_by_cached_key(|member| order(member.id.into(), &member.name));
        let names = Names::of(view);
        let deaths = scene.gone.iter_mut().map(|gone| &mut gone.death);
        for death in deaths.chain(scene.events.iter_mut().map(|change| &mut change.death)) {
            *death = names.name_observers(death);
        }
        scene
    }
}

impl SceneMember {
    fn new(member: &Member, since_ms: u64) -> Self {
        Self {
            id: member.id.get(),
            name: member.name().into(),
            state: member.state.to_string(),
            addr: member.addr.to_string(),
            data_center: member.data_center().into(),
            since_ms,
            load: None,
            error: None,
            death: death_of(member),
        }
    }
}

fn death_of(member: &Member) -> String {
    member.death.as_deref().map_or_else(String::new, ToString::to_string)
}

/// Ids are text in JSON, because numbers of JavaScript are exact up to 2^53 only.
#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde's signature")]
pub(crate) fn as_text<S: Serializer>(id: &u64, to: S) -> Result<S::Ok, S::Error> {
    to.collect_str(id)
}

fn run(member: &Member) -> (u64, u64) {
    (member.id.get(), member.epoch.get())
}
