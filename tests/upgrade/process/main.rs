//! The program that is compiled against both the release and the tree. Its first argument chooses
//! a role. The roles share one program, so that the libraries' generic code is compiled once.

#![allow(unused_mut, reason = "only the tree's `flush` needs it")]

mod files;
mod keys;
mod latecomer;
mod node;
mod replica;
mod stack;
mod survivor;
mod viewer;
mod voter;

use self::node::Protection;

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Stands in for the method of the same name in a release whose clients flush by themselves.
#[allow(dead_code, reason = "the tree's client has its own")]
trait Sender: Clone {
    fn sender(&self) -> Self {
        self.clone()
    }
}

impl<S> Sender for chinwag_tokio::Client<S> {}

fn main() {
    std::panic::set_hook(Box::new(|panic| fail(&panic.to_string())));
    if let Err(error) = run() {
        fail(&error.to_string());
    }
}

fn run() -> Outcome {
    let args = Vec::from_iter(std::env::args().skip(1));
    let (role, args) = args.split_first().ok_or("ROLE ARGUMENT...")?;
    match role.as_str() {
        "node" => node::run(args, Protection::Secret),
        "insecure-node" => node::run(args, Protection::Insecure),
        "transitional-node" => node::run(args, Protection::Transitional),
        "files" => files::run(args),
        "replica" => replica::run(args),
        "sender" => stack::run_sender(args),
        "stack" => stack::run_stack(args),
        "survivor" => survivor::run(args),
        "latecomer" => latecomer::run(args),
        "viewer" => viewer::run(args),
        "voter" => voter::run(args, voter::Elections::Usual),
        "patient-voter" => voter::run(args, voter::Elections::OnlyByHandOver),
        "voter-without-alias" => {
            keys::LACKS_ALIAS.store(true, std::sync::atomic::Ordering::Relaxed);
            voter::run(args, voter::Elections::Usual)
        }
        _ => Err(format!("no such role: {role}").into()),
    }
}

fn fail(why: &str) -> ! {
    println!("failed {}", why.replace('\n', " "));
    std::process::exit(1);
}
