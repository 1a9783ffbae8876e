//! `stop_signal_or_exit`, in a process whose runtime and stderr are blocked.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};
use std::time::Duration;

use chinwag_tests::child::KillOnDrop;
use tokio::time::{Instant, sleep};

/// The variable that makes the test play the process.
const IS_CHILD: &str = "SECOND_CTRL_C_CHILD";

async fn hang_after_the_signal() {
    let stop = chinwag::tokio::stop_signal_or_exit().expect("it listens");
    let _blocked = std::io::stderr().lock();
    writeln!(std::io::stdout(), "\nlistening").expect("it is read");
    stop.await;
    writeln!(std::io::stdout(), "stopping").expect("it is read");
    loop {
        std::thread::park();
    }
}

#[tokio::test]
async fn only_a_ctrl_c_that_comes_a_second_after_the_first_ends_the_process() {
    if std::env::var_os(IS_CHILD).is_some() {
        return hang_after_the_signal().await;
    }
    let mut command = Command::new(std::env::current_exe().expect("this program"));
    command.arg("second_ctrl_c::").env(IS_CHILD, "1").stdout(Stdio::piped());
    let mut child = KillOnDrop::spawn(&mut command);
    let mut lines = BufReader::new(child.0.stdout.take().expect("piped")).lines();
    assert!(lines.any(|line| line.expect("text") == "listening"));

    let first_at = Instant::now();
    let status = loop {
        assert!(first_at.elapsed() < Duration::from_mins(2), "it ignores ctrl-C");
        let interrupt = format!("kill -INT {}", child.0.id());
        assert!(Command::new("sh").args(["-c", &interrupt]).status().expect("it runs").success());
        sleep(Duration::from_millis(100)).await;
        if let Some(status) = child.0.try_wait().expect("a child") {
            break status;
        }
    };
    assert!(first_at.elapsed() >= Duration::from_secs(1));
    assert_eq!(status.code(), Some(130));
    assert!(lines.any(|line| line.expect("text") == "stopping"));
}
