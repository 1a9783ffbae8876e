use chinwag_benches::table::{Better, Role, Table};

use crate::page::Page;
use crate::plot;

fn table() -> Table {
    let mut table = Table::new("pings", "Pings", "ns", Better::Lower).about("How.").base("chinwag");
    for (group, own, other) in [("10", 20.0, 10.0), ("100", 20.0, 4_000.0)] {
        table.add(Role::Main, "chinwag", group, vec![own, own * 1.5, own]);
        table.add(Role::Peer, "other", group, vec![other, other, other]);
    }
    table
}

fn page(table: &Table) -> String {
    let mut page = Page::new(&[("CPU", "one".into())], 0.0, false);
    page.section("Membership", "membership");
    page.table(table, "benchmarks/pings.svg");
    page.finish("")
}

#[test]
fn a_peer_that_is_ahead_is_named_with_where_and_how_far() {
    let text = page(&table());
    assert!(text.contains("**Ahead of chinwag:** other: 10 (0.50×)."), "{text}");
    assert!(text.contains("| other | 10.0 (0.50×) | 4,000 (200×) |"), "{text}");
    assert!(text.contains("| **chinwag** | 20.0 | 20.0 |"), "{text}");
}

#[test]
fn where_higher_is_better_a_peer_is_ahead_with_more() {
    let table = Table { better: Better::Higher, ..table() };
    assert!(page(&table).contains("**Ahead of chinwag:** other: 100 (200×)."));
}

#[test]
fn nobody_ahead_is_said_as_well() {
    let mut table = table();
    table.add(Role::Peer, "other", "10", vec![30.0, 30.0, 30.0]);
    assert!(page(&table).contains("Ahead of chinwag: nobody."));
}

#[test]
fn a_busy_host_is_reported_at_the_head() {
    assert!(Page::new(&[], 1.7, true).finish("").contains("**Busy host.** Its load was 1.70"));
    assert!(!page(&table()).contains("Busy"));
}

#[test]
fn the_summary_has_the_best_peer_and_marks_the_winner() {
    let mut table = Table::new("rpc-one", "Calls", "calls a second", Better::Higher);
    for (role, name, small, large) in [
        (Role::Main, "chinwag", 500.0, 7.0),
        (Role::Peer, "a", 30.0, 15.0),
        (Role::Peer, "b", 130.0, 5.0),
    ] {
        table.add(role, name, "32 B", vec![small]);
        table.add(role, name, "1 MiB", vec![large]);
    }
    let text = page(&table);
    assert!(text.contains("one connection | **500** | 130 | b |"), "{text}");
    assert!(text.contains("one connection | 7.00 | **15.0** | a |"), "{text}");
}

#[test]
fn a_method_is_described_once_in_a_section() {
    let mut page = Page::new(&[], 0.0, false);
    page.section("Membership", "membership");
    page.table(&table().about("Shared. First."), "a.svg");
    page.table(&table().about("Shared. Second."), "b.svg");
    let text = page.finish("");
    assert!(text.contains("\nShared. First.\n") && text.contains("\nSecond.\n"), "{text}");
}

#[test]
fn the_experiments_of_the_replaced_page_stay() {
    let text = Page::new(&[], 0.0, false).finish("Stale.\n\n## Experiments\n\nKept.\n");
    assert!(text.ends_with("\n## Experiments\n\nKept.\n") && !text.contains("Stale"), "{text}");
}

#[test]
fn a_plot_has_every_group_and_contender_and_says_that_it_is_logarithmic() {
    let svg = plot::draw(&table()).expect("it has numbers");
    for text in ["Pings", "ns; lower is better, logarithmic", "chinwag", "other", "4,000"] {
        assert!(svg.contains(text), "{text}: {svg}");
    }
    // Ground, two swatches, four bars.
    assert_eq!(svg.matches("<rect").count(), 7, "{svg}");
}
