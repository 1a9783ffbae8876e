//! A real terminal for the tool, provided by tmux.

use std::io::{self, Write as _};
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;
use tokio::time::{sleep, timeout};

use crate::cluster::{Cluster, GENEROUS, ended};

/// A terminal of 80 columns and 24 rows. It has its own tmux server, which stops on drop.
pub(crate) struct Terminal {
    socket: String,
}

impl Terminal {
    /// Runs the tool with `args` in a new terminal, which then shows the exit code and its own
    /// settings. Returns `None` if tmux is not installed.
    pub(crate) async fn run(cluster: &Cluster, args: &[&str]) -> Option<Self> {
        if std::process::Command::new("tmux").arg("-V").stdout(Stdio::null()).status().is_err() {
            // Writing to stderr directly bypasses the test harness's capture.
            let _ =
                writeln!(io::stderr(), "skipped: {args:?} in a terminal: tmux is not installed");
            return None;
        }
        let socket = cluster.folder.path().join("tmux").to_string_lossy().into_owned();
        let terminal = Self { socket };
        let command = cluster.command(args);
        let command = command.as_std();
        let words = std::iter::once(command.get_program()).chain(command.get_args());
        let words = words.map(|word| format!("'{}'", word.to_string_lossy())).collect::<Vec<_>>();
        let line = format!("{}; echo ended with $?; stty -a; sleep 600", words.join(" "));
        terminal.tmux(&["new-session", "-d", "-x", "80", "-y", "24", &line]).await;
        Some(terminal)
    }

    pub(crate) async fn tmux(&self, args: &[&str]) -> String {
        let mut tmux = Command::new("tmux");
        tmux.args(["-f", "/dev/null", "-S", &self.socket]).args(args).env_remove("TMUX");
        let output = ended(tmux).await;
        assert!(output.status.success(), "{args:?}: {output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Waits until the terminal shows all of `parts`.
    pub(crate) async fn shows(&self, parts: &[&str]) -> String {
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
