use chinwag_benches::table::{Better, Role, Table};

use crate::digest::refresh;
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

fn generated(wanted: &str, table: Table) -> String {
    refresh(&format!("<!-- table {wanted} -->\n"), &[table]).expect("it was measured")
}

#[test]
fn a_peer_wins_where_its_median_is_better() {
    assert!(generated("wins", table()).ends_with("|\n| Pings (ns) | other | 10: 10.0/20.0 |\n"));
    let higher = Table { better: Better::Higher, ..table() };
    assert!(generated("wins", higher).ends_with("| other | 100: 4,000/20.0 |\n"));
}

#[test]
fn a_win_follows_the_shown_medians_even_if_most_rounds_were_lost() {
    let mut table = table();
    table.add(Role::Main, "chinwag", "10", vec![1.0, 5.0, 6.0]);
    table.add(Role::Peer, "other", "10", vec![2.0, 4.0, 7.0]);
    assert!(generated("wins", table.clone()).contains("10: 4.00/5.00"));
    table.add(Role::Peer, "other", "10", vec![4.999]);
    assert!(!generated("wins", table).contains("other"), "equal figures are no win");
}

#[test]
fn a_peer_is_compared_with_chinwag_in_the_same_setup() {
    let mut table = Table::new("puts", "Puts", "µs", Better::Lower);
    table.add(Role::Main, "chinwag, in memory", "one", vec![10.0]);
    table.add(Role::Chinwag, "chinwag, durable", "one", vec![900.0]);
    table.add(Role::Peer, "other, durable", "one", vec![300.0]);
    assert!(generated("wins", table).ends_with("| other, durable | one: 300/900 |\n"));
}

#[test]
fn the_summary_has_the_best_peer() {
    let mut table = Table::new("rpc-one", "Calls", "calls a second", Better::Higher);
    table.add(Role::Main, "chinwag", "32 B", vec![500.0]);
    table.add(Role::Peer, "a", "32 B", vec![30.0]);
    table.add(Role::Peer, "b", "32 B", vec![130.0]);
    assert!(generated("summary", table).contains("one connection | 500 | 130 | b |\n"));
}

#[test]
fn the_summary_compares_the_taught_call_and_not_the_bare_one() {
    let mut table = Table::new("rpc-taught", "Calls", "calls a second", Better::Higher);
    table.add(Role::Chinwag, "chinwag, bare", "100 B", vec![900.0]);
    table.add(Role::Main, "chinwag, as taught", "100 B", vec![400.0]);
    table.add(Role::Peer, "other, as taught", "100 B", vec![150.0]);
    assert!(generated("summary", table).contains("handler waits | 400 | 150 | other, as taught |"));
}

#[test]
fn the_summary_compares_stores_in_memory_and_shows_what_is_missing() {
    let mut table = Table::new("store-single", "Puts", "a second", Better::Higher);
    table.add(Role::Main, "chinwag, in memory", "puts, 64 tasks", vec![900.0]);
    table.add(Role::Peer, "other, in memory", "puts, 64 tasks", vec![800.0]);
    table.add(Role::Chinwag, "chinwag, durable", "puts, 64 tasks", vec![200.0]);
    table.add(Role::Peer, "other, durable", "puts, 64 tasks", vec![850.0]);
    let text = generated("summary", table);
    for cells in ["in memory | 900 | 800 |", "join (s) | – | – |"] {
        assert!(text.contains(cells), "{text}");
    }
}

#[test]
fn noisy_figures_have_two_digits() {
    let table = Table { is_noisy: true, ..table() };
    let figures =
        [0.0, 0.0384, 0.724, 0.999, 2.76, 9.97, 31.2, 99.7, 516_910.0].map(|it| table.figure(it));
    assert_eq!(figures, ["0", "0.038", "0.72", "1.0", "2.8", "10", "31", "100", "520,000"]);
}

#[test]
fn only_marked_tables_are_replaced() {
    let page = "<!-- table wins -->\n| stale |\n\n| by hand |\n";
    let expected = "<!-- table wins -->\n| figure | peer | peer / chinwag |\n|---|---|---|\n\
        | Pings (ns) | other | 10: 10.0/20.0 |\n\n| by hand |\n";
    assert_eq!(refresh(page, &[table()]).as_deref(), Ok(expected));
    let error = refresh("<!-- table pings -->\n", &[table()]);
    assert_eq!(error, Err("no such table: pings".into()));
}

#[test]
fn a_busy_host_is_reported_at_the_head() {
    assert!(Page::new(&[], 1.7, true).finish("").contains("**Busy host.** Its load was 1.70"));
    assert!(!Page::new(&[], 0.1, true).finish("").contains("Busy"));
}

#[test]
fn the_page_has_ratios_and_describes_a_method_once_in_a_section() {
    let mut page = Page::new(&[], 0.0, false);
    page.section("Membership", "membership");
    page.table(&table().about("Shared. First."));
    page.table(&table().about("Shared. Second."));
    let text = page.finish("");
    assert!(text.contains("\nShared. First.\n") && text.contains("\nSecond.\n"), "{text}");
    let rows = "| chinwag | 20.0 | 20.0 |\n| other | 10.0 (0.50×) | 4,000 (200×) |\n";
    assert!(text.ends_with(rows), "{text}");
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
    // The rectangles are the background, two swatches of the legend, and four bars.
    assert_eq!(svg.matches("<rect").count(), 7, "{svg}");
}

#[test]
fn a_ratio_is_the_median_of_its_rounds_with_their_range() {
    let tables = ["rpc-one", "rpc-one-cpu", "rpc-four", "rpc-four-cpu"].map(|id| {
        let mut table = Table::new(id, "Calls", "calls a second", Better::Higher);
        for group in ["32 B", "1 MiB"] {
            for base in ["baseline", "tarpc"] {
                table.add(Role::Floor, base, group, vec![10.0, 20.0, 40.0]);
            }
            for own in ["chinwag", "chinwag, handler waits", "chinwag, Vec"] {
                table.add(Role::Chinwag, own, group, vec![9.0, 10.0, 24.0]);
            }
        }
        table
    });
    let text = refresh("<!-- table ratios -->\n", &tables).expect("all were measured");
    assert!(text.ends_with("tarpc | 0.60 (0.50–0.90) | 0.60 (0.50–0.90) |\n"), "{text}");
    assert!(refresh("<!-- table ratios -->\n", &tables[..3]).is_err());
}
