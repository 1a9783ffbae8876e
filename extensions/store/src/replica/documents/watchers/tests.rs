use super::*;

/// Returns the number of prefixes and of subscriptions in the table.
fn entries(watchers: &Watchers) -> (usize, usize) {
    let all = lock(&watchers.0);
    let lists = Vec::from_iter(all.values().flat_map(BTreeMap::values));
    (lists.len(), lists.into_iter().flatten().count())
}

/// So a new subscription has no others to sweep.
#[test]
fn a_subscription_removes_its_own_entry() {
    let watchers = Watchers::default();
    let index = Index::default();
    let subscribe = |prefix: u8| watchers.subscribe("k".into(), &[prefix], &index);

    let mut subscriptions = Vec::from([1, 1, 2].map(subscribe));
    assert_eq!(entries(&watchers), (2, 3));

    subscriptions.remove(0);
    assert_eq!(entries(&watchers), (2, 2));

    subscriptions.push(subscribe(1));
    assert_eq!(entries(&watchers), (2, 3));

    subscriptions.clear();
    assert!(lock(&watchers.0).is_empty());
}
