use std::collections::BTreeMap;

use chinwag::Consistency;

use super::needs;

/// Numbers of replicas by data centre.
type Counts = &'static [(&'static str, usize)];

/// docs/store.md §3.8. The local data centre is `a`.
#[test]
fn levels_need_so_many_others() {
    use Consistency::{All, EachQuorum, LocalQuorum, None as Local, One, Quorum, Three, Two};
    let rows: [(Counts, Consistency, Counts); 17] = [
        (&[("a", 5)], Local, &[]),
        (&[("a", 1)], One, &[("", 1)]),
        (&[("a", 1)], Two, &[("", 2)]),
        (&[("a", 9)], Three, &[("", 3)]),
        (&[("a", 1)], Quorum, &[("", 0)]),
        (&[("a", 2)], Quorum, &[("", 1)]),
        (&[("a", 3)], Quorum, &[("", 1)]),
        (&[("a", 2), ("b", 3)], Quorum, &[("", 2)]),
        (&[("a", 1)], All, &[("", 0)]),
        (&[("a", 2), ("b", 3)], All, &[("", 4)]),
        (&[("a", 1)], LocalQuorum, &[("a", 0)]),
        (&[("a", 3), ("b", 3)], LocalQuorum, &[("a", 1)]),
        (&[("a", 4), ("b", 3)], LocalQuorum, &[("a", 2)]),
        (&[("a", 3)], EachQuorum, &[("a", 1)]),
        (&[("a", 3), ("b", 3)], EachQuorum, &[("a", 1), ("b", 2)]),
        (&[("a", 1), ("b", 1)], EachQuorum, &[("a", 0), ("b", 1)]),
        (&[("a", 2), ("b", 4), ("c", 1)], EachQuorum, &[("a", 1), ("b", 3), ("c", 1)]),
    ];
    for (replicas, level, want) in rows {
        let by_data_center = || -> BTreeMap<String, usize> {
            replicas.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect()
        };
        let count = replicas.iter().map(|(_, count)| count).sum();
        let got = needs(level, count, "a", by_data_center);
        let got: Vec<(&str, usize)> =
            got.iter().map(|(name, need)| (name.as_deref().unwrap_or_default(), *need)).collect();
        assert_eq!(got, want, "{level:?} of {replicas:?}");
    }
}
