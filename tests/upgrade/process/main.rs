//! The program that is compiled against both the release and the tree. Its first argument chooses
//! a role. The roles share one program, so that the libraries' generic code is compiled once.

#[cfg(feature = "keepers")]
mod files;
#[cfg(feature = "parts")]
mod keys;
#[cfg(feature = "groups")]
mod latecomer;
mod node;
#[cfg(feature = "keepers")]
mod replica;
#[cfg(feature = "outages")]
mod survivor;
#[cfg(feature = "groups")]
mod viewer;
#[cfg(feature = "groups")]
mod voter;

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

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
        "node" => node::run(args),
        #[cfg(feature = "keepers")]
        "files" => files::run(args),
        #[cfg(feature = "keepers")]
        "replica" => replica::run(args),
        #[cfg(feature = "outages")]
        "survivor" => survivor::run(args),
        #[cfg(feature = "groups")]
        "latecomer" => latecomer::run(args),
        #[cfg(feature = "groups")]
        "viewer" => viewer::run(args),
        #[cfg(feature = "groups")]
        "voter" => voter::run(args),
        #[cfg(feature = "groups")]
        "voter-without-alias" => {
            keys::LACKS_ALIAS.store(true, std::sync::atomic::Ordering::Relaxed);
            voter::run(args)
        }
        _ => Err(format!("no such role: {role}").into()),
    }
}

fn fail(why: &str) -> ! {
    println!("failed {}", why.replace('\n', " "));
    std::process::exit(1);
}
