//! Rule numbers: those that the protocols have, and those that code cites.

use std::collections::BTreeSet;

use crate::{assert_none, read, root, walk};

/// Each protocol, and the folders whose code cites it.
const PROTOCOLS: [(&str, &[&str]); 2] = [
    ("docs/protocol.md", &["core/src", "driver", "adapters"]),
    ("extensions/store/PROTOCOL.md", &["extensions/store/src", "tests/store"]),
];

/// The names of papers. A `§` right after one of them cites that paper, not the protocol.
const PAPERS: [&str; 2] = ["SWIM", "Lifeguard"];

/// Every rule of the protocol: `## 4.` and `### 4.3` as headings, `**§4.3.1 …**` or `§4.3.1` at the
/// start of a line, and the items of a numbered list under a heading (`2.` under `### 5.4` is
/// 5.4.2).
fn rules(text: &str) -> BTreeSet<String> {
    let mut rules = BTreeSet::new();
    let mut heading = None;
    for line in text.lines() {
        if let Some(title) = line.strip_prefix('#') {
            heading = number(title.trim_start_matches('#').trim_start());
            rules.extend(heading.clone());
        } else if let Some(rule) = line.trim_start_matches('*').strip_prefix('§') {
            rules.extend(number(rule));
        } else if let (Some(heading), Some((item, _))) = (&heading, line.split_once(". "))
            && number(item).is_some_and(|number| number == item)
        {
            rules.insert(format!("{heading}.{item}"));
        }
    }
    rules
}

/// Every citation in `text`: its line, from 1, and the rule's number. Papers' sections are left
/// out.
fn citations(text: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    for (at, line) in text.lines().enumerate() {
        for (sign, _) in line.match_indices('§') {
            let before = line[..sign].split_whitespace().last().unwrap_or_default();
            let is_paper = PAPERS.iter().any(|paper| before.ends_with(paper));
            if let Some(number) = number(&line[sign + '§'.len_utf8()..]).filter(|_| !is_paper) {
                found.push((at + 1, number));
            }
        }
    }
    found
}

/// The number at the start of `text`: digits with single dots between, such as 4 or 5.9.4.
fn number(text: &str) -> Option<String> {
    let end =
        text.find(|letter: char| !letter.is_ascii_digit() && letter != '.').unwrap_or(text.len());
    let parts = text[..end].split('.').take_while(|part| !part.is_empty());
    let number = parts.collect::<Vec<_>>().join(".");
    (!number.is_empty()).then_some(number)
}

#[test]
fn every_cited_rule_exists() {
    let mut complaints = Vec::new();
    for (protocol, folders) in PROTOCOLS {
        let (rules, mut files, mut count) = (rules(&read(&root().join(protocol))), Vec::new(), 0);
        folders
            .iter()
            .for_each(|folder| walk(&root().join(folder), &mut files, &[".rs", "glossary.md"]));
        files.sort();
        for file in &files {
            let (text, file) = (read(file), file.display());
            for (line, cited) in citations(&text) {
                count += 1;
                if !rules.contains(&cited) {
                    complaints.push(format!("{file}:{line}: {protocol} has no §{cited}"));
                }
            }
            let others = PROTOCOLS.iter().filter(|it| it.0 != protocol && text.contains(it.0));
            complaints.extend(others.map(|it| format!("{file} cites {}, not {protocol}", it.0)));
        }
        assert!(count > 50, "citations of {protocol} were found: {count}");
    }
    assert_none(&complaints);
}

#[test]
fn rules_are_read_in_every_form() {
    let text = "## 3. The clock\n**§3.10 Layout.** as §3.4 says\n§3.2 x\n## 5. RPC\n\
        ### 5.4 Calls\n1. A call\n12. ends\n1.5 times. x\n# End\n3. no";
    let expected = ["3", "3.10", "3.2", "5", "5.4", "5.4.1", "5.4.12"].map(String::from);
    assert_eq!(rules(text), expected.into());
}

#[test]
fn citations_are_the_protocols_own() {
    let text = "// (`docs/protocol.md` §4.2, §4.5.1)\n/// SWIM §4.3; `docs/protocol.md` §4.3.\n\
        // Lifeguard §IV-A, §5 and \"**§3. x";
    let expected = [(1, "4.2"), (1, "4.5.1"), (2, "4.3"), (3, "5"), (3, "3")];
    assert_eq!(citations(text), expected.map(|(line, rule)| (line, rule.to_string())));
}
