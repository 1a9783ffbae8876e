//! Splits nodes into groups that are connected, directly or through other nodes.

use chinwag_sim::__internals::base::host::HostId;

/// Returns the connected components of `nodes`, starting with that of the first node. Nodes `a` and
/// `b` are connected if `joins(a, b)` or `joins(b, a)` is true.
pub(crate) fn groups(nodes: &[HostId], joins: impl Fn(HostId, HostId) -> bool) -> Vec<Vec<HostId>> {
    let mut groups = Vec::new();
    let mut apart = nodes.to_vec();
    while !apart.is_empty() {
        // The group is also the queue of a breadth-first search, whose head is at `at`.
        let mut group = vec![apart.remove(0)];
        let mut at = 0;
        while let Some(&node) = group.get(at) {
            let (met, rest): (Vec<HostId>, Vec<HostId>) =
                apart.into_iter().partition(|&other| joins(node, other) || joins(other, node));
            apart = rest;
            group.extend(met);
            at += 1;
        }
        groups.push(group);
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_is_joined_one_way_or_the_other_is_in_one_group() {
        let joins = |a: HostId, b: HostId| [(0, 2), (4, 2), (3, 1)].contains(&(a.get(), b.get()));
        let expected = [&[0, 2, 4][..], &[1, 3], &[5]].map(HostId::each);
        assert_eq!(groups(&HostId::each(&[0, 1, 2, 3, 4, 5]), joins), expected);
        assert_eq!(groups(&[], joins), Vec::<Vec<HostId>>::new());
    }
}
