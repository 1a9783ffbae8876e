//! [`Browser`]: a headless Chromium, driven by its DevTools protocol over a pipe.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::time::{sleep, timeout};

use crate::cluster::GENEROUS;

/// The browser's names, in the order of preference. On Ubuntu 24.04, AppArmor denies `chromium` its
/// sandbox.
const NAMES: [&str; 3] = ["google-chrome", "chromium", "chromium-browser"];
const FLAGS: [&str; 9] = [
    "--headless",
    "--remote-debugging-pipe",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--disable-dev-shm-usage",
];

pub(crate) struct Browser {
    to: ChildStdin,
    from: BufReader<ChildStdout>,
    calls: u64,
    /// The page that is open.
    session: Option<String>,
    _process: Child,
    _profile: TempDir,
}

impl Browser {
    /// Starts the browser. Returns `None` if no Chromium is on PATH.
    pub(crate) fn start() -> Option<Self> {
        let path = env::var_os("PATH")?;
        let places = |name| env::split_paths(&path).map(move |folder| folder.join(name));
        let program = NAMES.into_iter().flat_map(places).find(|place: &PathBuf| place.is_file())?;
        let profile = tempfile::tempdir().expect("a folder");
        // Chromium reads commands from descriptor 3 and replies on 4. A shell sets them up.
        let mut command = Command::new("sh");
        command.args(["-c", "exec \"$@\" 3<&0 4>&1 </dev/null >/dev/null 2>&1", "sh"]);
        command.arg(program).args(FLAGS).args(is_root(profile.path()).then_some("--no-sandbox"));
        command.arg(format!("--user-data-dir={}", profile.path().display()));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut process = command.spawn().expect("there is a shell");
        let to = process.stdin.take().expect("it is piped");
        let from = BufReader::new(process.stdout.take().expect("it is piped"));
        Some(Self { to, from, calls: 0, session: None, _process: process, _profile: profile })
    }

    pub(crate) async fn open(&mut self, url: &str) {
        let page = self.call("Target.createTarget", json!({ "url": "about:blank" })).await;
        let target = json!({ "targetId": page["targetId"], "flatten": true });
        let attached = self.call("Target.attachToTarget", target).await;
        self.session = attached["sessionId"].as_str().map(ToOwned::to_owned);
        // From now on, an error on the page fails the test.
        self.call("Runtime.enable", json!({})).await;
        // This call returns once the page has replaced the blank one. An evaluation that began
        // earlier would be aborted.
        self.call("Page.navigate", json!({ "url": url })).await;
    }

    /// Calls a method of the DevTools protocol.
    pub(crate) async fn call(&mut self, method: &str, params: Value) -> Value {
        self.calls += 1;
        let mut call = json!({ "id": self.calls, "method": method, "params": params });
        if let Some(session) = &self.session {
            call["sessionId"] = session.as_str().into();
        }
        self.to.write_all(format!("{call}\0").as_bytes()).await.expect("it runs");
        loop {
            let mut answer = Vec::new();
            let read = timeout(GENEROUS, self.from.read_until(0, &mut answer)).await;
            read.unwrap_or_else(|_| panic!("{method} is not answered")).expect("it runs");
            assert_eq!(answer.pop(), Some(0), "the browser has ended");
            let mut answer: Value = serde_json::from_slice(&answer).expect("JSON");
            assert_ne!(answer["method"], "Runtime.exceptionThrown", "{answer}");
            if answer["id"] == self.calls {
                assert!(answer["error"].is_null(), "{method}: {answer}");
                return answer["result"].take();
            }
        }
    }

    /// Evaluates a JavaScript expression on the page.
    pub(crate) async fn evaluate(&mut self, expression: &str) -> Value {
        let params = json!({ "expression": expression, "returnByValue": true });
        let mut result = self.call("Runtime.evaluate", params).await;
        assert!(result["exceptionDetails"].is_null(), "{expression}: {result}");
        result["result"]["value"].take()
    }

    /// Waits until an expression of JavaScript is true on the page.
    pub(crate) async fn shows(&mut self, expression: &str) {
        let is_shown = async {
            while self.evaluate(expression).await != true {
                sleep(Duration::from_millis(100)).await;
            }
        };
        if timeout(GENEROUS, is_shown).await.is_err() {
            let text = self.evaluate("document.body.innerText").await;
            panic!("`{expression}` does not become true on the page:\n{text}");
        }
    }
}

/// Returns whether this process runs as root, judging by the owner of a `folder` that it created.
/// As root, Chromium starts only with `--no-sandbox`.
#[cfg(unix)]
fn is_root(folder: &Path) -> bool {
    use std::os::unix::fs::MetadataExt as _;
    folder.metadata().is_ok_and(|metadata| metadata.uid() == 0)
}

#[cfg(not(unix))]
fn is_root(_: &Path) -> bool {
    false
}
