//! Makes common beginners' mistakes, and compares the library's messages with `expected.txt`. The
//! test has its own process because the logger is global.

mod mistakes;
mod table;

use std::collections::BTreeMap;

use chinwag_tests::log::Log;
use table::Row;

/// The message for each mistake, by the mistake's name in `expected.txt`.
type Lines = BTreeMap<&'static str, String>;

#[test]
fn every_mistake_says_what_the_table_says() {
    let _watchdog = chinwag_conformance::Watchdog::start();
    Log::of_process();
    let rows = table::rows();
    let mut lines = Lines::new();
    mistakes::at_the_start(&mut lines);
    mistakes::with_secrets(&mut lines);
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("tokio");
    runtime.block_on(async {
        mistakes::while_joining(&mut lines).await;
        mistakes::while_joining_with_secrets(&mut lines).await;
        mistakes::in_calls(&mut lines).await;
        mistakes::in_types(&mut lines).await;
    });
    let mut complaints = Vec::new();
    for Row { mistake, line } in &rows {
        match lines.remove(mistake) {
            None => complaints.push(format!("nobody makes this mistake: {mistake}")),
            Some(said) if table::matches(line, &said) => {}
            Some(said) => complaints.push(format!("{mistake}\n  table: {line}\n  said:  {said}")),
        }
    }
    complaints.extend(lines.into_iter().map(|(name, said)| format!("no row: {name}\n  {said}")));
    assert!(complaints.is_empty(), "\n{}\n", complaints.join("\n"));
    assert!(rows.len() > 15, "the table was read: {} rows", rows.len());
}
