//! Helpers for multi-process demos: steps with timeouts, timestamped output and the exit code.

use std::fmt;
use std::future::Future;
use std::io::{self, Write as _};
use std::process::ExitCode;
use std::time::Duration;

use serde_json::Value;
use tokio::time::{Instant, timeout};

use crate::process::{Agent, Program};

/// The reason why a demo failed.
#[derive(Debug)]
pub struct Shortfall(pub String);

impl fmt::Display for Shortfall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Shortfall {}

impl From<io::Error> for Shortfall {
    fn from(error: io::Error) -> Self {
        Self(error.to_string())
    }
}

/// Runs the demo `name`. Prints `name: ok` on stdout, or the failure on stderr.
pub fn main(
    name: &str,
    program: io::Result<Program>,
    run_story: impl AsyncFnOnce(&Program) -> Result<(), Shortfall>,
) -> ExitCode {
    let outcome = program.and_then(|program| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        Ok(runtime.block_on(run_story(&program)))
    });
    let shortfall = match outcome {
        Ok(Ok(())) => {
            line(format_args!("{name}: ok"));
            return ExitCode::SUCCESS;
        }
        Ok(Err(shortfall)) => shortfall.to_string(),
        Err(error) => error.to_string(),
    };
    let _ = writeln!(io::stderr(), "{name}: {shortfall}");
    ExitCode::FAILURE
}

/// Runs one step with the timeout `bound`. `wanted` describes the step in the error.
pub async fn within(
    bound: Duration,
    wanted: &str,
    step: impl Future<Output = Result<(), Shortfall>>,
) -> Result<(), Shortfall> {
    let reason = match timeout(bound, step).await {
        Ok(Ok(())) => return Ok(()),
        Ok(Err(shortfall)) => shortfall.to_string(),
        Err(_) => format!("not within {} s", bound.as_secs()),
    };
    Err(Shortfall(format!("did not {wanted}: {reason}")))
}

/// Prints a progress line with the time since `began`.
pub fn say(began: Instant, what: &str, how: fmt::Arguments<'_>) {
    line(format_args!("{:>7.3} s  {what:<9} {how}", began.elapsed().as_secs_f64()));
}

/// Prints one line. A closed stdout is not an error: the exit code still gives the result.
pub fn line(text: fmt::Arguments<'_>) {
    let _ = writeln!(io::stdout(), "{text}");
}

/// Sends `command` to the agent `id` and returns its reply.
///
/// # Errors
/// There is no such agent, it has ended, or its answer is an error.
pub async fn ask(agents: &mut [Agent], id: u64, command: &str) -> Result<Value, Shortfall> {
    let answer = find(agents, id)?.ask(command).await?;
    match answer.get("error") {
        Some(error) => Err(Shortfall(format!("node {id} answered `{command}` with {error}"))),
        None => Ok(answer),
    }
}

/// Returns the agent with this id.
///
/// # Errors
/// There is no such agent.
pub fn find(agents: &mut [Agent], id: u64) -> Result<&mut Agent, Shortfall> {
    let agent = agents.iter_mut().find(|agent| agent.id() == id);
    agent.ok_or_else(|| Shortfall(format!("there is no node {id}")))
}
