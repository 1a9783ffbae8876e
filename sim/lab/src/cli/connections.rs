//! The command `exhaustive --connections`: searches every order of events at the two ends of an RPC
//! connection for deadlocks.

use std::process::Command;

use anstream::{eprintln, println};
pub(super) use chinwag_lab::experiments::exhaustive::connections::Defect;
use chinwag_lab::experiments::exhaustive::connections::{
    ConnectionFindings, Search, Story, search, stories,
};
use serde_json::{Value, json};

use super::exhaustive::ExhaustiveArgs;
use super::timed;

/// Parses the argument of `--without`: the name of a flow-control rule to leave out.
pub(super) fn rule(text: &str) -> Result<Defect, String> {
    // `CreditByFragment` is an alias: both names concern the credit for answers, which one rule
    // grants permanently.
    let text = if text == "CreditByFragment" { "UntakenStays" } else { text };

    let name = |defect: &Defect| format!("{defect:?}");
    let found = Defect::ALL.into_iter().find(|defect| name(defect) == text);
    found.ok_or_else(|| format!("the rules are {:?}", Defect::ALL))
}

/// Searches the selected stories (scenarios of calls), and returns whether no state is stuck. An
/// incomplete search is reported, but does not fail.
pub(super) fn command(args: &ExhaustiveArgs) -> bool {
    // The script sets this variable, so that the patched copy does not run the script again.
    if let Some(rule) = args.without
        && std::env::var_os("CHINWAG_PLANTED").is_none()
    {
        return command_without(rule);
    }

    let &ExhaustiveArgs { hurries, drops, states_max, .. } = args;
    let wanted = Search { hurries, drops, states_max, stops_when_stuck: args.without.is_some() };
    let is_needed = |story: &Story| args.without.is_none_or(|rule| story.needs == Some(rule));

    let mut all = Vec::new();
    let mut holds = true;
    for (nth, story) in stories().iter().enumerate() {
        if args.story.is_some_and(|asked| asked != nth) || !is_needed(story) {
            continue;
        }

        let (found, wall_s) = timed(|| search(story, &wanted));
        holds &= found.stuck == 0;
        if args.json {
            all.push(report(nth, story, &found, wall_s));
        } else {
            show(nth, story, &found, wall_s);
        }
    }

    if args.json {
        println!("{}", json!({ "hurries": hurries, "drops": drops, "stories": all }));
    }
    holds
}

/// Reruns this command line in a patched build that lacks `rule`, and returns whether it succeeded.
/// Exits with code 2 if that build cannot run.
fn command_without(rule: Defect) -> bool {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/planted/run");
    let mut command = Command::new(script);
    command.args(["--with", &format!("credit/{rule:?}")]);
    command.args(["cargo", "run", "--quiet", "--package", "chinwag-lab"]);
    command.arg("--").args(std::env::args_os().skip(1));

    match command.status() {
        Ok(status) if matches!(status.code(), Some(0 | 1)) => return status.success(),
        Ok(status) => eprintln!("chinwag-sim: {script} failed: {status}"),
        Err(error) => eprintln!("chinwag-sim: `--without` needs the repository: {script}: {error}"),
    }
    std::process::exit(2)
}

fn report(nth: usize, story: &Story, found: &ConnectionFindings, wall_s: f64) -> Value {
    json!({
        "story": nth, "name": story.name, "states": found.states, "steps": found.steps,
        "merged": found.merged, "ends": found.ends, "deepest": found.deepest,
        "is_complete": found.is_complete, "stuck": found.stuck, "wall_s": wall_s,
        "order": found.order.as_ref().map(|order| format!("{order:?}")),
    })
}

fn show(nth: usize, story: &Story, found: &ConnectionFindings, wall_s: f64) {
    let ConnectionFindings { states, steps, merged, ends, deepest, stuck, .. } = found;
    println!("{nth}: {}", story.name);
    println!("  {states} states in {steps} steps, {merged} of them to a known one; {wall_s:.1} s");
    println!("  {ends} ends, the longest way has {deepest} steps; {stuck} stuck");
    if !found.is_complete {
        println!("  not all was searched");
    }
    if let Some(order) = &found.order {
        eprintln!("STUCK: {order:?}");
    }
}
