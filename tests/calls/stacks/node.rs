//! The program of a host with the async driver.

use std::pin::pin;
use std::sync::{Arc, Mutex};

use chinwag::protocol::rng::Rng;
use chinwag::{Client, Context, Incoming, Node, Outgoing, Raw, Runtime, Status, View, service};
use chinwag_sim::Process;
use futures_util::future::select;

use super::ledger::{Run, id_of};
use super::messages::{
    Ask, CHUNKS, Download, Kind, Note, TIMEOUT, Upload, check_chunk, chunk, draw_padding, draw_wait,
};
use super::{CLUSTER, Outcome, PORT, SEEDS};

struct Mixed {
    run: Run,
    rng: Mutex<Rng>,
}

#[service(name = "mixed")]
impl Mixed {
    async fn ask(&self, cx: &Context, ask: View<Ask>) -> u64 {
        self.run.handles(ask.work.into());
        self.wait(cx).await;
        ask.work.into()
    }

    async fn download(
        &self,
        download: View<Download>,
        mut outgoing: Outgoing<Raw>,
    ) -> Result<u64, Status> {
        self.run.handles(download.0.into());
        for number in 0..CHUNKS {
            outgoing.send(&chunk(number)).await?;
        }
        Ok(download.0.into())
    }

    async fn upload(
        &self,
        cx: &Context,
        upload: View<Upload>,
        mut incoming: Incoming<Raw>,
    ) -> Result<u64, Status> {
        self.run.handles(upload.0.into());
        self.wait(cx).await;

        let mut count = 0;
        while let Some(chunk) = incoming.next().await {
            check_chunk(&mut count, &chunk?);
        }
        assert_eq!(count, CHUNKS, "a finished upload is whole");
        Ok(upload.0.into())
    }

    #[method(one_way)]
    async fn note(&self, note: View<Note>) {
        self.run.handles_note(note.number.into());
    }
}

impl Mixed {
    async fn wait(&self, cx: &Context) {
        let time = draw_wait(&mut self.rng.lock().expect("no draw panics"));
        cx.runtime().sleep(time).await;
    }
}

pub(super) async fn main(runtime: Arc<dyn Runtime>, process: Process<()>, run: Run) -> Outcome {
    let service = Mixed { run: run.clone(), rng: Mutex::new(Rng::new(runtime.seed())) };
    let builder = Node::builder(id_of(process.host()), ([0, 0, 0, 0], PORT).into());
    let node = builder.cluster(CLUSTER).seeds([SEEDS]).start_on(runtime).await?;
    node.add_service(service)?;
    process.ready(());

    let mut watch = node.watch();
    let watcher = run.clone();
    node.runtime().spawn(async move {
        while let Some(event) = watch.next().await {
            watcher.sees(&event);
        }
    });

    select(pin!(keep_working(&node, &run)), process.terminated()).await;
    run.leaves();
    Ok(node.leave().await.map(drop)?)
}

async fn keep_working(node: &Node, run: &Run) {
    let mut rng = Rng::new(node.runtime().seed());
    loop {
        node.runtime().sleep(draw_wait(&mut rng)).await;
        let view = node.members();
        if !run.is_busy() || view.members().is_empty() {
            continue;
        }

        let to = view.members()[rng.index(view.members().len())].id;
        let client = node.client::<Mixed>(to).timeout(TIMEOUT);
        let kind = Kind::draw(&mut rng);
        let work = run.begin(kind, to);
        node.runtime().spawn(perform(client, run.clone(), kind, work, Rng::new(rng.next_u64())));
    }
}

async fn perform(client: Client<Mixed>, run: Run, kind: Kind, work: u64, mut rng: Rng) {
    match kind {
        Kind::Ask => {
            let answer = client.call(&Ask { work, padding: draw_padding(&mut rng) }).await;
            run.end_call(work, answer.map(|answer| answer.to_native()));
        }
        Kind::Download => run.end_call(work, download(&client, work).await),
        Kind::Upload => run.end_call(work, upload(&client, work).await),
        Kind::Notes => {
            let mut sender = client.sender();
            let mut send =
                |number| sender.one_way(&Note { number, padding: draw_padding(&mut rng) });
            let notes =
                Vec::from_iter((0..4).filter_map(|_| run.send_note(client.peer(), &mut send)));
            run.end_flush(work, &notes, sender.flush().await);
        }
    }
}

async fn download(client: &Client<Mixed>, work: u64) -> Result<u64, Status> {
    let mut call = client.open(&Download(work)).await?;
    let mut count = 0;
    while let Some(chunk) = call.next().await {
        check_chunk(&mut count, &chunk?);
    }

    let reply = call.reply().await?;
    assert_eq!(count, CHUNKS, "a download that succeeds is whole");
    Ok(reply.body.to_native())
}

async fn upload(client: &Client<Mixed>, work: u64) -> Result<u64, Status> {
    let mut call = client.open(&Upload(work)).await?;
    for number in 0..CHUNKS {
        if call.send(&chunk(number)).await.is_err() {
            break;
        }
    }
    Ok(call.reply().await?.body.to_native())
}
