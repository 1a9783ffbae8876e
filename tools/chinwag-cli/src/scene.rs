//! [`Scene`]: the cluster as it is now, for the live views.

use std::collections::{BTreeMap, VecDeque};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use chinwag_admin::wire::{Count, Counts, GoneMember};
use chinwag_tokio::cluster::Snapshot;
use chinwag_tokio::protocol::time::Now;
use chinwag_tokio::{Event, Member};
use serde::{Serialize, Serializer};
use tokio::signal;
use tokio::sync::{mpsc, watch};
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::gone::{self, death};
use crate::load::{Flow, Load, Looks};
use crate::names::{Names, order};
use crate::output::entry;
use crate::session::{Answered, Session, has_unfit_credentials, is_answer, reason};
use crate::status::screen::Screen;
use crate::status::survey::Survey;

/// The interval between polls of the members' counters.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The timeout of a poll. It is short because one hung member delays the figures of all.
const LOOK_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest pause between two scenes, so that the page can tell a slow poll from a stopped tool.
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// The maximum number of events kept.
const EVENTS_MAX: usize = 100;
/// The maximum number of former members shown. The most recent are kept.
const GONE_MAX: usize = 32;
/// The number of members asked for former members. The oldest are asked, as they have seen most.
const WITNESSES: usize = 3;

/// The cluster as it is now.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Scene {
    /// A number that increases with each scene.
    pub(crate) version: u64,
    /// Whether any member answered the last poll. If none did, `members` is the last known list.
    pub(crate) is_reached: bool,
    /// Whether any member refused the tool's secret or certificate in the last poll.
    pub(crate) is_refused: bool,
    /// The start of the last poll that a member answered, in milliseconds since 1970.
    pub(crate) reached_ms: u64,
    pub(crate) cluster: String,
    /// The time of this host, in milliseconds since 1970.
    pub(crate) now_ms: u64,
    /// The tables of `chinwag status`, or `None` before the first poll.
    pub(crate) status: Option<Screen>,
    /// The live members, in the order of [`order`].
    pub(crate) members: Vec<SceneMember>,
    /// The members that died or left, the latest first.
    pub(crate) gone: Vec<SceneMember>,
    /// The call rates between nodes.
    pub(crate) calls: Vec<Flow>,
    /// The events since the view was opened, the latest first.
    pub(crate) events: VecDeque<Change>,
    /// The number of events that were dropped, because they came too fast.
    pub(crate) events_lost: u64,
}

/// A member, live or gone.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct SceneMember {
    #[serde(serialize_with = "as_text")]
    pub(crate) id: u64,
    pub(crate) name: String,
    /// The id as [`Names::id_word`] prints it.
    pub(crate) id_word: String,
    /// The name as [`Names::name_word`] prints it.
    pub(crate) name_word: String,
    /// The member as [`Names::title`] prints it.
    pub(crate) title: String,
    pub(crate) state: String,
    /// The member's state in `chinwag status`, or `None` if it is gone or has not been polled.
    pub(crate) status: Option<&'static str>,
    pub(crate) addr: String,
    pub(crate) data_center: String,
    /// The entries of its metadata, each as `key=value`.
    pub(crate) metadata: Vec<String>,
    /// The start of its run, or its end if it is gone, in milliseconds since 1970.
    pub(crate) since_ms: u64,
    /// The member's load, or `None` until it has answered two polls.
    pub(crate) load: Option<Load>,
    /// The error of the last poll, if it failed.
    pub(crate) error: Option<String>,
    /// The cause and observers of the member's death. Empty if it is live or has left.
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
    /// The member as [`Names::title`] prints it.
    pub(crate) title: String,
    /// Why a member died.
    pub(crate) death: String,
}

/// The results of one poll of all members.
struct Look {
    begun: Now,
    answers: Vec<Answered<Counts>>,
    status: Screen,
    /// Each member's state in `chinwag status`.
    states: BTreeMap<u64, &'static str>,
    /// The former members.
    gone: Vec<GoneMember>,
}

/// Publishes each change of the scene, until all receivers are dropped.
pub(crate) fn observe(session: &Session) -> watch::Receiver<Arc<Scene>> {
    let (publisher, scenes) = watch::channel(Arc::default());
    let (sender, looks) = mpsc::channel(1);
    tokio::spawn(look(impatient(session), sender));
    tokio::spawn(publish(session.clone(), looks, publisher));
    scenes
}

/// Returns `session` with the short timeout of the live views.
pub(crate) fn impatient(session: &Session) -> Session {
    let mut impatient = session.clone();
    impatient.timeout = session.timeout.min(LOOK_TIMEOUT);
    impatient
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
        let mut oldest: Vec<_> =
            answering.map(|answered| (answered.member.epoch, answered.member.id)).collect();
        oldest.sort_unstable();
        oldest.truncate(WITNESSES);
        let (gone, _) =
            gone::ask(&session, |id| oldest.iter().any(|(_, member)| *member == id)).await;
        let failed = answers.iter().filter_map(|answered| {
            Some((answered.member.id.get(), answered.result.as_ref().err()?.clone()))
        });
        let survey = Survey::take_except(&session, failed.collect()).await;
        let status = Screen::new(&survey, &survey.parts(), &session.names());
        let states = survey.members.iter().map(|(id, state)| (*id, state.name())).collect();
        if looks.send(Look { begun, answers, status, states, gone }).await.is_err() {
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
            () = sleep(PAUSE_MAX) => {}
            () = publisher.closed() => return,
        }
        let members = session.guest.members();
        publisher.send_replace(observer.scene(session.guest.now(), &members).into());
    }
}

/// The state that is combined with the guest's view to build a [`Scene`].
struct Observer {
    /// The id of this guest, whose calls are not shown.
    guest: u64,
    scene: Scene,
    looks: Looks,
    /// Each member's load, or the error of its last poll.
    loads: BTreeMap<u64, Result<Option<Load>, String>>,
    /// Each member's state in `chinwag status`, at the last poll.
    states: BTreeMap<u64, &'static str>,
}

impl Observer {
    fn new(session: &Session) -> Self {
        let cluster = session.cluster.clone();
        let reached_ms = session.guest.now().wall.as_millis();
        let scene = Scene { cluster, is_reached: true, reached_ms, ..Scene::default() };
        let guest = session.guest.id().get();
        Self {
            guest,
            scene,
            looks: Looks::default(),
            loads: BTreeMap::new(),
            states: BTreeMap::new(),
        }
    }

    fn add_event(&mut self, now: Now, event: &Event) {
        if let Event::Lost(count) = event {
            self.scene.events_lost += count;
        }
        let Some(member) = event.member() else { return };
        let change = Change {
            at_ms: now.wall.as_millis(),
            event: event.name(),
            id: member.id.get(),
            name: member.name().into(),
            title: String::new(),
            death: death_of(member),
        };
        if !member.state.is_live() {
            // Show the member as gone now, without waiting for the next poll.
            self.scene.gone.retain(|gone| gone.id != change.id);
            self.scene.gone.insert(0, SceneMember::new(member, change.at_ms));
        }
        self.scene.events.push_front(change);
        self.scene.events.truncate(EVENTS_MAX);
    }

    fn add_look(&mut self, Look { begun, answers, status, states, gone }: Look) {
        self.states = states;
        self.scene.status = Some(status);
        self.loads.clear();
        self.scene.calls.clear();
        self.scene.is_reached = answers.iter().any(|answer| match &answer.result {
            Ok(_) => true,
            Err(status) => is_answer(status),
        });
        self.scene.is_refused =
            answers.iter().any(|answer| answer.result.as_ref().is_err_and(has_unfit_credentials));
        if self.scene.is_reached {
            self.scene.reached_ms = begun.wall.as_millis();
        }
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

    /// Builds the scene at `now` from the guest's `view`.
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
                status: self.states.get(&member.id.get()).copied(),
                load: load.and_then(|load| load.as_ref().ok().copied().flatten()),
                error: load.and_then(|load| load.as_ref().err().cloned()),
                ..SceneMember::new(member, member.epoch.get())
            }
        });
        scene.members = members.collect();
        scene.members.sort_by_cached_key(|member| order(member.id.into(), &member.name));
        scene.name_members(Names::of(view));
        scene
    }
}

impl Scene {
    /// Sets the words for each member, which depend on the names of all the others.
    fn name_members(&mut self, mut names: Names) {
        self.gone.iter().for_each(|gone| names.add(gone.id.into(), &gone.name));
        for member in self.members.iter_mut().chain(&mut self.gone) {
            member.id_word = names.id_word(member.id);
            member.name_word = names.name_word(member.id, &member.name);
            member.title = names.title(member.id.into(), &member.name);
            member.death = names.name_observers(&member.death);
        }
        for change in &mut self.events {
            change.title = names.title(change.id.into(), &change.name);
            change.death = names.name_observers(&change.death);
        }
    }
}

impl SceneMember {
    /// Returns the state to show. A member that is alive but does not serve must not look healthy.
    pub(crate) fn shown_state(&self) -> &str {
        match self.status {
            Some(status @ ("unready" | "silent")) if self.state == "alive" => status,
            _ => &self.state,
        }
    }

    fn new(member: &Member, since_ms: u64) -> Self {
        Self {
            id: member.id.get(),
            name: member.name().into(),
            state: member.state.to_string(),
            addr: member.addr.to_string(),
            data_center: member.data_center().into(),
            metadata: member.metadata.iter().map(entry).collect(),
            since_ms,
            death: death_of(member),
            ..Self::default()
        }
    }
}

fn death_of(member: &Member) -> String {
    member.death.as_deref().map_or_else(String::new, ToString::to_string)
}

/// Serializes an id as a string, because JavaScript numbers are exact only up to 2^53.
#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde's signature")]
pub(crate) fn as_text<S: Serializer>(id: &u64, to: S) -> Result<S::Ok, S::Error> {
    to.collect_str(id)
}

fn run(member: &Member) -> (u64, u64) {
    (member.id.get(), member.epoch.get())
}
