//! Parsers for command-line arguments: durations, groups of nodes, faults and replay tokens.

use std::time::Duration;

use chinwag_core::__driver::excerpt;
use chinwag_core::membership::Config;
use chinwag_sim::__internals::base::span::span;
use chinwag_sim::__internals::base::time::SimTime;
use chinwag_sim::__internals::fault::{Plan, Timed};
use chinwag_sim::fault::{Fault, Nodes};

use crate::search::run::{Faults, Level, Scenario};

/// The names of the presets of [`Config`].
pub const PRESETS: [&str; 4] = ["local", "fast", "lan", "wan"];

/// Returns the preset with this name, in either case, or `None` if there is none.
pub fn preset(name: &str) -> Option<Config> {
    match &*name.trim().to_ascii_lowercase() {
        "local" => Some(Config::local()),
        "lan" => Some(Config::lan()),
        "fast" => Some(Config::fast()),
        "wan" => Some(Config::wan()),
        _ => None,
    }
}

/// Parses a list of node indices, such as `3`, `0,2` or `10-19`, for a cluster of `count` nodes.
///
/// # Errors
/// A message for the user if `text` is malformed, or an index is not below `count`.
pub fn nodes(text: &str, count: usize) -> Result<Nodes, String> {
    let wrong = || {
        format!(
            "`{}` are not nodes such as 3, 0,2 or 10-19, out of 0 to {}",
            excerpt(text),
            count.saturating_sub(1)
        )
    };

    let mut nodes = Nodes::new();
    for part in text.split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let first: u32 = first.parse().map_err(|_| wrong())?;
        let last: u32 = last.parse().map_err(|_| wrong())?;
        if first > last || last as usize >= count {
            return Err(wrong());
        }
        nodes.extend(first..=last);
    }

    nodes.sort_unstable();
    nodes.dedup();
    Ok(nodes)
}

/// Parses `NODES@T` or `NODES@T+D` into one `fault` per node, such as a crash or a pause. Each
/// begins at the time T, and lasts for D or for ever.
///
/// # Errors
/// A message for the user if `text` is malformed, or an index is not below `count`.
pub fn stops(text: &str, count: usize, fault: impl Fn(u32) -> Fault) -> Result<Vec<Timed>, String> {
    let (who, when) = text
        .split_once('@')
        .ok_or_else(|| format!("`{}` is not NODES@T or NODES@T+D", excerpt(text)))?;
    let (at, until) = when_of(when)?;
    let nodes = nodes(who, count)?;
    Ok(nodes.into_iter().map(|node| Timed { at, until, fault: fault(node) }).collect())
}

/// Parses `A|B@T+D` into a partition between the nodes A and B that begins at T and lasts for D.
///
/// # Errors
/// A message for the user if `text` is malformed, or an index is not below `count`.
pub fn partition(text: &str, count: usize) -> Result<Timed, String> {
    let wrong = || format!("`{}` is not A|B@T+D", excerpt(text));
    let (sides, when) = text.split_once('@').ok_or_else(wrong)?;
    let (from, to) = sides.split_once('|').ok_or_else(wrong)?;
    let (at, until) = when_of(when)?;

    let from = nodes(from, count)?;
    let to = nodes(to, count)?;
    Ok(Timed { at, until, fault: Fault::Cut { from, to, one_way: false } })
}

/// Parses `T` or `T+D` into the start and the end of a fault.
fn when_of(text: &str) -> Result<(SimTime, SimTime), String> {
    let Some((at, lasts)) = text.split_once('+') else {
        return Ok((SimTime::after(span(text)?), SimTime::NEVER));
    };
    let at = SimTime::after(span(at)?);
    let lasts = span(lasts)?;
    Ok((at, at + lasts))
}

/// Returns the token that replays a swarm's run, or `None` if a token cannot express `scenario`.
///
/// Its parts are the version, preset, node count, seed, duration in milliseconds, and kept faults.
/// The version is `v1`, or `n1` at node level, followed by `o` for the odd swarm and `e` for
/// encryption.
pub fn token(scenario: &Scenario, preset: &str) -> Option<String> {
    // A token cannot express the quarantine setting; only a tape can.
    if scenario.config.quarantine {
        return None;
    }

    let kept = match &scenario.faults {
        Faults::Swarm(None) | Faults::Odd(None) => "all".to_owned(),
        Faults::Swarm(Some(kept)) | Faults::Odd(Some(kept)) if kept.is_empty() => "none".to_owned(),
        Faults::Swarm(Some(kept)) | Faults::Odd(Some(kept)) => {
            kept.iter().map(ToString::to_string).collect::<Vec<_>>().join("-")
        }
        Faults::These(plan) if *plan == Plan::default() => "none".to_owned(),
        Faults::These(_) | Faults::Mild => return None,
    };

    let Scenario { level, nodes, seed, span, .. } = scenario;
    let version = match level {
        Level::Protocol => "v1",
        Level::Node => "n1",
    };
    let odd = if matches!(scenario.faults, Faults::Odd(_)) { "o" } else { "" };
    let encrypted = if scenario.is_encrypted { "e" } else { "" };
    Some(format!("{version}{odd}{encrypted}.{preset}.{nodes}.{seed}.{}.{kept}", span.as_millis()))
}

/// The version prefixes of replay tokens, each with its level, whether it uses the odd swarm, and
/// whether it is encrypted.
const VERSIONS: [(&str, Level, bool, bool); 6] = [
    ("v1", Level::Protocol, false, false),
    ("v1o", Level::Protocol, true, false),
    ("n1", Level::Node, false, false),
    ("n1o", Level::Node, true, false),
    ("n1e", Level::Node, false, true),
    ("n1oe", Level::Node, true, true),
];

/// Returns whether `text` starts with the version prefix of a replay token, rather than being a
/// file name.
pub fn is_token(text: &str) -> bool {
    let version = text.split_once('.').map(|(version, _)| version);
    VERSIONS.iter().any(|(known, ..)| version == Some(*known))
}

/// Parses a replay token into its scenario and the name of its preset.
///
/// # Errors
/// A message for the user if `text` is not a valid token.
pub fn parse_token(text: &str) -> Result<(Scenario, &'static str), String> {
    let wrong =
        || format!("`{}` is not a replay token such as v1.lan.5.42.60000.all", excerpt(text));
    scenario_of(text).ok_or_else(wrong)
}

fn scenario_of(token: &str) -> Option<(Scenario, &'static str)> {
    let parts: Vec<&str> = token.split('.').collect();
    let &[version, name, nodes, seed, millis, kept] = &parts[..] else { return None };

    let (_, level, is_odd, is_encrypted) = VERSIONS.into_iter().find(|known| known.0 == version)?;
    let name = PRESETS.into_iter().find(|known| *known == name)?;
    let kept = match kept {
        "all" => None,
        "none" => Some(Vec::new()),
        list => Some(list.split('-').map(|number| number.parse().ok()).collect::<Option<_>>()?),
    };
    let millis: u64 = millis.parse().ok().filter(|&millis| millis <= 365 * 24 * 3_600_000)?;
    let nodes = nodes.parse().ok().filter(|nodes| (1..=65_536).contains(nodes))?;

    let scenario = Scenario {
        level,
        nodes,
        seed: seed.parse().ok()?,
        span: Duration::from_millis(millis),
        config: preset(name)?,
        faults: if is_odd { Faults::Odd(kept) } else { Faults::Swarm(kept) },
        is_encrypted,
        ..Scenario::default()
    };
    Some((scenario, name))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn spans_are_read() {
        for (text, millis) in
            [("120s", 120_000), ("1.5s", 1_500), ("250ms", 250), ("2m", 120_000), ("1h", 3_600_000)]
        {
            assert_eq!(span(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        for text in ["", "5", "s", "5x", "-1s", "1s2", "infs", "1e999s"] {
            assert!(span(text).is_err(), "{text}");
        }
    }

    #[test]
    fn groups_of_nodes_are_read() {
        assert_eq!(nodes("3", 5), Ok(vec![3]));
        assert_eq!(nodes("4,0-2,1", 5), Ok(vec![0, 1, 2, 4]));
        for text in ["", "5", "3-1", "a", "0-", "-1", "0,,1"] {
            assert!(nodes(text, 5).is_err(), "{text}");
        }
    }

    #[test]
    fn faults_are_read() {
        let second = Duration::from_secs(1);
        assert_eq!(
            stops("1,2@10s+5s", 5, Fault::FullPause),
            Ok(vec![
                Timed {
                    at: SimTime::after(10 * second),
                    until: SimTime::after(15 * second),
                    fault: Fault::FullPause(1)
                },
                Timed {
                    at: SimTime::after(10 * second),
                    until: SimTime::after(15 * second),
                    fault: Fault::FullPause(2)
                },
            ])
        );
        assert_eq!(
            stops("0@1s", 5, Fault::FullPause).map(|faults| faults[0].until),
            Ok(SimTime::NEVER)
        );
        let cut = Fault::Cut { from: vec![0, 1], to: vec![2, 3, 4], one_way: false };
        assert_eq!(
            partition("0,1|2-4@1s+1s", 5),
            Ok(Timed { at: SimTime::after(second), until: SimTime::after(2 * second), fault: cut })
        );
        for text in ["0", "0@", "0@1s+", "9@1s"] {
            assert!(stops(text, 5, Fault::FullPause).is_err(), "{text}");
        }
        for text in ["0|1", "0@1s", "0|9@1s"] {
            assert!(partition(text, 5).is_err(), "{text}");
        }
    }

    #[test]
    fn a_token_names_its_run() {
        for text in [
            "v1.lan.5.42.60000.all",
            "v1.local.3.18446744073709551615.1000.none",
            "v1.wan.50.0.1.0-3-17",
            "n1.lan.5.42.60000.all",
        ] {
            let (scenario, name) = parse_token(text).expect("well-formed");
            assert_eq!(token(&scenario, name).as_deref(), Some(text));
        }
        for text in [
            "",
            "v2.lan.5.42.60000.all",
            "v1.lan.0.1.1.all",
            "v1.far.5.1.1.all",
            "v1.lan.5.1.1.x",
            "v1.lan.5.1.1",
            "v1.lan.5.1.99999999999999.all",
        ] {
            assert!(parse_token(text).is_err(), "{text}");
        }
    }
}
