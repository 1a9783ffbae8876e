//! The final binaries, as real processes.

use std::io::{BufRead, BufReader};
use std::net::{TcpListener, UdpSocket};
use std::process::{Command, Stdio};
use std::time::Duration;

use chinwag::Secret;
use chinwag_tests::child::KillOnDrop;

#[test]
fn a_minority_refuses_and_the_count_survives() {
    let folder = tempfile::tempdir().unwrap();
    Secret::generate().unwrap().write_new(folder.path().join("tickets.key")).unwrap();
    let addresses = free_addresses();
    let start = |program: &str, args: &[&str]| {
        let mut command = Command::new(program);
        command.args(args).current_dir(&folder).env("TICKETS_SERVERS", &addresses);
        KillOnDrop::spawn(command.stdout(Stdio::piped()))
    };
    let server = |id| start(env!("CARGO_BIN_EXE_tickets"), &[id]);
    // A customer exits if no server listens yet, so another follows it.
    let customer = || {
        let output = (0..200).flat_map(|_| {
            std::thread::sleep(Duration::from_millis(300));
            lines(start(env!("CARGO_BIN_EXE_customer"), &[]))
        });
        output.take(200)
    };

    let [one, two, _three] = ["1", "2", "3"].map(server);
    let before = customer().find_map(|line| ticket(&line)).expect("a ticket");

    drop([one, two]);
    let mut failures = customer().inspect(|line| assert_eq!(ticket(line), None));
    assert!(failures.any(|line| line.starts_with("not drawn") && line.contains("raft counter")));
    drop(failures);

    let _restarted = ["1", "2"].map(server);
    let after = customer().find_map(|line| ticket(&line)).expect("a ticket");
    assert!(after > before, "{after} follows {before}");
}

/// Returns a value for `TICKETS_SERVERS`. Its ports are below those that the system assigns, so no
/// other test gets one while its server is down.
fn free_addresses() -> String {
    let first = 12_000 + std::process::id() % 1_000 * 3;
    let addresses = (first..16_000).map(|port| format!("127.0.0.1:{port}"));
    let free = addresses.filter(|it| TcpListener::bind(it).is_ok() && UdpSocket::bind(it).is_ok());
    free.take(3).collect::<Vec<_>>().join(",")
}

/// Returns the output of a customer, which runs until the iterator is dropped.
fn lines(mut customer: KillOnDrop) -> impl Iterator<Item = String> {
    let output = BufReader::new(customer.0.stdout.take().expect("it is piped"));
    output.lines().map(move |line| {
        let _running = &customer;
        line.expect("it prints text")
    })
}

fn ticket(line: &str) -> Option<u64> {
    line.strip_prefix("ticket ")?.parse().ok()
}
