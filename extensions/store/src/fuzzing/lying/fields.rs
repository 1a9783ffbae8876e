//! The table of the fields that are sent (docs/store.md §6.2), compared with the code.

use std::collections::BTreeSet;

/// The table of docs/store.md §6.2 has every field that is sent, and names tests that there are.
#[test]
fn every_field_is_in_the_table() {
    let documented = include_str!("../../../docs/store.md");
    let sources = concat!(
        include_str!("../lying/tests.rs"),
        include_str!("../../sync/service/tests.rs"),
        include_str!("../../sync/exchange/tests.rs"),
        include_str!("../../roster/tests.rs"),
        include_str!("../../replica/gate.rs"),
        include_str!("../../roster/votes.rs"),
    );
    let mut fields = BTreeSet::new();
    for source in [include_str!("../../replica/wire.rs"), include_str!("../../roster/mod.rs")] {
        let (mut is_sent, mut of) = (false, None);
        for line in source.lines() {
            if line.starts_with("#[derive(") {
                is_sent = line.contains("Archive");
            }
            let item = line.strip_prefix("pub(crate) ").and_then(|item| item.split_once(' '));
            if let Some(("struct" | "enum", name)) = item {
                let name = name.trim_end_matches(" {");
                of = is_sent.then(|| name.to_owned());
            } else if line.starts_with('}') {
                (is_sent, of) = (false, None);
            } else if let (Some(of), Some(field)) = (&of, line.strip_prefix("    pub(crate) ")) {
                let field = field.split(':').next().expect("a name");
                fields.insert(format!("{of}.{field}"));
            } else if let (Some(of), Some(variant)) = (&of, line.strip_prefix("    "))
                && variant.starts_with(char::is_uppercase)
            {
                let end = variant.find(|next: char| !next.is_alphanumeric()).expect("a comma");
                fields.insert(format!("{of}.{}", &variant[..end]));
            }
        }
    }
    assert!(fields.len() > 40, "the source is not read: {fields:?}");
    let mut rows = BTreeSet::new();
    for line in documented.lines().filter(|line| line.starts_with("| `") && line.contains('.')) {
        let cells: Vec<&str> = line.trim_matches('|').split(" | ").map(str::trim).collect();
        let [field, _, test] = cells[..] else { continue };
        let (field, test) =
            (field.trim_matches('`'), test.trim_end_matches(" |").trim_matches('`'));
        if field.contains('.') {
            assert!(sources.contains(&format!("fn {test}()")), "{field}: there is no test {test}");
            rows.insert(field.to_owned());
        }
    }
    assert_eq!(rows, fields);
}
