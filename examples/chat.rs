//! A chat with rooms and presence. Start each person in a terminal:
//!
//! ```sh
//! cargo run --example chat --features share -- ada 127.0.0.1:7001
//! cargo run --example chat --features share -- bob 127.0.0.1:7002 127.0.0.1:7001
//! ```
//!
//! Type a line to say it, `/who`, or `/join ROOM`. Ctrl-D leaves.
//!
//! The chat has no secret. To use it between hosts of a network that you trust, add `--insecure`.

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use chinwag::message;
use chinwag::share::{Change, Item, RegistryExtension, TopicsExtension};
use chinwag::tokio::Node;
use tokio::sync::mpsc::{Receiver, channel};
use tracing_subscriber::filter::LevelFilter;

#[message]
struct Said {
    name: String,
    text: String,
}

/// Chats as `name` until `typed` ends.
pub(crate) async fn chat(
    node: &chinwag::Node,
    name: &str,
    mut typed: Receiver<String>,
    show: impl Fn(String),
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let registry = node.add_extension(RegistryExtension::new()).await?;
    let topics = node.add_extension(TopicsExtension::new()).await?;
    // Subscribing before the node has joined would warn of missed lines.
    if let Err(error) = node.ready(Duration::from_secs(10)).await {
        show(format!("* {error}"));
    }
    let mut room = "lobby".to_owned();
    loop {
        // Subscribe before registering, to hear everyone who sees this person in the room.
        let mut heard = topics.subscribe::<Said>(&room).await?;
        let prefix = format!("{room} ");
        let mut people = registry.watch(&prefix);
        registry.set(format!("{prefix}{name}"), "")?;
        room = loop {
            tokio::select! {
                biased;
                Some(item) = heard.next() => show(match item {
                    Item::Message { body, .. } => format!("{}: {}", body.name, body.text),
                    Item::Gap { .. } => "* some lines may be missing".into(),
                }),
                Some(change) = people.next() => match change {
                    Change::Set(entry) => show(format!("* {} is here", &entry.key[prefix.len()..])),
                    Change::Removed { key, .. } => show(format!("* {} left", &key[prefix.len()..])),
                    _ => {}
                },
                line = typed.recv() => {
                    let Some(text) = line else { return Ok(()) };
                    match text.split_whitespace().collect::<Vec<_>>()[..] {
                        ["/join", next] if next.len() <= 64 => break next.to_owned(),
                        ["/join", ..] => show("* a room is one word of up to 64 bytes".into()),
                        ["/who"] => registry.list("").iter().for_each(|entry| {
                            show(format!("* {}", entry.key.replacen(' ', " has ", 1)));
                        }),
                        _ => {
                            let said = Said { name: name.into(), text };
                            if let Err(error) = topics.publish_now(&room, &said) {
                                show(format!("* {error}"));
                            }
                        }
                    }
                }
            }
        };
        registry.remove(format!("{prefix}{name}"));
    }
}

#[allow(clippy::print_stderr, reason = "returning the error would print it with `Debug`")]
fn main() -> ExitCode {
    let Err(error) = run() else { return ExitCode::SUCCESS };
    eprintln!("error: {error}");
    ExitCode::FAILURE
}

#[tokio::main]
#[allow(clippy::print_stdout, reason = "the chat is shown there")]
async fn run() -> Result<(), Box<dyn Error + Send + Sync>> {
    let mut args: Vec<String> = std::env::args().skip(1).collect();
    let is_insecure = args.iter().any(|arg| arg == "--insecure");
    args.retain(|arg| arg != "--insecure");
    let [name, listen, seeds @ ..] = &args[..] else {
        return Err("usage: chat NAME LISTEN [SEED...] [--insecure]".into());
    };
    let log = tracing_subscriber::fmt().with_writer(std::io::stderr).log_internal_errors(false);
    log.with_max_level(LevelFilter::WARN).init();
    let listen = listen.parse().map_err(|error| format!("cannot listen on {listen}: {error}"))?;
    let mut builder = Node::builder(name.as_str(), listen).cluster("chat");
    if is_insecure {
        builder = builder.insecure();
    }
    let node = builder.seeds(seeds.iter().cloned()).start().await?;
    let (lines, typed) = channel(1);
    let read = move || {
        let mut all = std::io::stdin().lines().map_while(Result::ok);
        all.try_for_each(|line| lines.blocking_send(line))
    };
    // A plain thread reads stdin, because a task would block shutdown until the next line.
    std::thread::Builder::new().spawn(read)?;
    chat(&node, name, typed, |line| println!("{}", chinwag::extension::printable(&line))).await?;
    node.leave().await?;
    Ok(())
}
