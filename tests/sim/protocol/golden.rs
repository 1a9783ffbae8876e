//! The tapes, fault plans and replay tokens of the releases (`tests/upgrade/golden/README.md`).

use std::fs;
use std::path::Path;

use chinwag_lab::search::args::{is_token, parse_token};
use chinwag_lab::search::case::{Case, release_warning};
use chinwag_sim::__internals::fault::Plan;
use serde_json::Value;

/// Returns the name and the text of each tape.
fn tapes() -> Vec<(String, String)> {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("upgrade/golden");
    let folders = ["f4f2c7d/tapes", "f48584e1/tapes"].map(|folder| golden.join(folder));
    let files = folders.iter().flat_map(|folder| fs::read_dir(folder).expect("a folder"));
    let read = |path: &Path| {
        let name = path.file_stem().expect("a name").to_string_lossy().into_owned();
        (name, fs::read_to_string(path).expect("a tape"))
    };
    files.map(|file| read(&file.expect("a file").path())).collect()
}

fn json(text: &str) -> Value {
    serde_json::from_str(text).expect("JSON")
}

#[test]
fn tapes_and_plans_are_read_whole() {
    for (name, tape) in tapes() {
        let (case, preset) = Case::parse(&tape).unwrap_or_else(|wrong| panic!("{name}: {wrong}"));
        let (recorded, written) = (json(&tape), json(&case.to_json(preset)));
        for (key, value) in recorded.as_object().expect("an object") {
            assert_eq!(&written[key], value, "`{key}` of {name}");
        }
        let plan = Plan::parse(&recorded["plan"].to_string(), case.scenario.nodes);
        assert_eq!(plan.as_ref(), Ok(case.plan()), "{name}");
        assert!(release_warning(&tape).is_some(), "{name} is of another release");
    }
}

#[test]
fn tokens_draw_the_same_faults() {
    let tapes: Vec<_> = tapes().into_iter().filter(|(name, _)| is_token(name)).collect();
    assert!(tapes.len() >= 10, "the tapes are named by their tokens");
    for (token, tape) in tapes {
        let (scenario, preset) = parse_token(&token).expect("a token");
        let drawn = json(&Case::new(&scenario).to_json(preset));
        assert_eq!(drawn["plan"], json(&tape)["plan"], "{token}");
    }
}
