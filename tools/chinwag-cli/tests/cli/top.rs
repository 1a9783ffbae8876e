//! Tests of `top` in a real terminal, provided by tmux.

use std::io::{self, Write as _};
use std::process::Stdio;
use std::time::Duration;

use chinwag_admin::Admin;
use tokio::process::Command;
use tokio::time::{sleep, timeout};

use crate::cluster::{Cluster, GENEROUS, ended, failure, tool};

/// A terminal of 80 columns and 24 rows. It has its own tmux server, which stops on drop.
struct Terminal {
    socket: String,
}

impl Terminal {
    async fn tmux(&self, args: &[&str]) -> String {
        let mut tmux = Command::new("tmux");
        tmux.args(["-f", "/dev/null", "-S", &self.socket]).args(args).env_remove("TMUX");
        let output = ended(tmux).await;
        assert!(output.status.success(), "{args:?}: {output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Waits until the terminal shows all of `parts`.
    async fn shows(&self, parts: &[&str]) -> String {
        let mut text = String::new();
        let is_shown = async {
            while !parts.iter().all(|part| text.contains(part)) {
                sleep(Duration::from_millis(50)).await;
                text = self.tmux(&["capture-pane", "-p"]).await;
            }
        };
        let is_shown = timeout(GENEROUS, is_shown).await.is_ok();
        assert!(is_shown, "{parts:?} are not all in:\n{text}");
        text
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let mut kill = std::process::Command::new("tmux");
        let _ended = kill.args(["-S", &self.socket, "kill-server"]).stderr(Stdio::null()).status();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_screen_is_live_and_the_terminal_is_as_before_afterwards() {
    if std::process::Command::new("tmux").arg("-V").stdout(Stdio::null()).status().is_err() {
        // Writing to stderr directly bypasses the test harness's capture.
        let _ = writeln!(io::stderr(), "skipped: `top` in a terminal: tmux is not installed");
        return;
    }
    let cluster = Cluster::start(true, Some(Admin::default())).await;
    let socket = cluster.folder.path().join("tmux").to_string_lossy().into_owned();
    let terminal = Terminal { socket };
    let command = cluster.command(&["top"]);
    let command = command.as_std();
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    let words = words.map(|word| format!("'{}'", word.to_string_lossy())).collect::<Vec<_>>();
    let line = format!("{}; echo ended with $?; stty -a; sleep 600", words.join(" "));
    terminal.tmux(&["new-session", "-d", "-x", "80", "-y", "24", &line]).await;

    terminal.shows(&["shop", "3 members", "db-3", "OPEN", "q quits"]).await;
    cluster.nodes[2].leave().await.expect("it is the first time");
    terminal.shows(&["2 members, 1 gone", "node db-3 (3) left"]).await;
    terminal.tmux(&["send-keys", "C-c"]).await;
    let after = terminal.shows(&["ended with 0", " icanon", " echo "]).await;
    assert!(!after.contains("members"), "{after}");
}

#[tokio::test]
#[ignore = "slow"]
async fn without_a_terminal_top_says_so() {
    let (exit, line) = failure(tool(&["top"])).await;
    assert_eq!((exit, line.contains("draws in a terminal")), (1, true), "{line}");
}
