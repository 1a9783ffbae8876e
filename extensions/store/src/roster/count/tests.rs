use super::*;

fn seat(id: usize, data_center: &str) -> Seat {
    let (id, data_center) = (NodeId::new(id as u64), Some(data_center.into()));
    Seat { id, is_live: true, is_joining: false, data_center }
}

/// docs/protocol.md §6.3.8: replicas by data centre, and how many others each group needs. The
/// local replica is in the first data centre.
#[test]
fn levels_need_so_many_others() {
    use Consistency::{All, EachQuorum, LocalQuorum, None as Local, One, Quorum, Three, Two};
    let rows: [(&[usize], Consistency, &[usize]); 17] = [
        (&[5], Local, &[]),
        (&[1], One, &[1]),
        (&[1], Two, &[2]),
        (&[9], Three, &[3]),
        (&[1], Quorum, &[0]),
        (&[2], Quorum, &[1]),
        (&[3], Quorum, &[1]),
        (&[2, 3], Quorum, &[2]),
        (&[1], All, &[0]),
        (&[2, 3], All, &[4]),
        (&[1], LocalQuorum, &[0]),
        (&[3, 3], LocalQuorum, &[1]),
        (&[4, 3], LocalQuorum, &[2]),
        (&[3], EachQuorum, &[1]),
        (&[3, 3], EachQuorum, &[1, 2]),
        (&[1, 1], EachQuorum, &[0, 1]),
        (&[2, 4, 1], EachQuorum, &[1, 3, 1]),
    ];
    for (replicas, level, want) in rows {
        let names =
            replicas.iter().zip(["a", "b", "c"]).flat_map(|(len, name)| [name].repeat(*len));
        let seats = names.enumerate().skip(1).map(|(id, name)| seat(id, name)).collect();
        let count = Count { total: replicas.iter().sum(), own: Phase::Voting, seats };
        let got: Vec<usize> = count.groups(level, "a").iter().map(|group| group.needed).collect();
        assert_eq!(got, want, "{level:?} of {replicas:?}");
    }
}

/// docs/protocol.md §6.3.11. Each letter is a replica, the local one first: `v` is taken for a
/// voter and `j` for joining, in capitals if it is away, and `?` is only configured. The second
/// word has the phase of each answer.
#[test]
fn a_read_needs_a_majority_of_all_and_of_the_voters() {
    let rows = [
        ("v", "-", 0, "a single replica"),
        ("j", "-", 0, "a single new replica"),
        ("vvv", "-1-", 0, "two of three"),
        ("jvj", "--j", 1, "two new ones do not outvote the one with the data"),
        ("jvj", "-1-", 0, "the one with the data"),
        ("vjj", "---", 1, "a majority of all is still needed"),
        ("jjj", "-j-", 1, "where all are joining, all must answer"),
        ("jjj", "-fj", 0, "all have answered"),
        ("jjJ", "-j-", 0, "one that went away while it was joining is not waited for"),
        ("jj?", "-j-", 0, "two of three start a store"),
        ("jjV", "-j-", 1, "a voter that is away is waited for"),
        ("vvv", "-j-", 1, "an answer corrects what gossip said"),
        ("vjV", "-j-", 1, "one emptied and one away"),
        ("vvj", "-j-", 1, "the third may have caught up before the second was emptied"),
        ("vjj", "-1-", 0, "an answer promotes, too"),
        ("jvvvv", "-11--", 1, "three of the four others"),
        ("vvvjj", "---jj", 1, "two of the three voters"),
        ("vvvjj", "-1-j-", 0, "three of five, and two of three"),
    ];
    for (replicas, answers, lacking, what) in rows {
        let seats = replicas.char_indices().skip(1).filter(|(_, letter)| *letter != '?');
        let seats = seats.map(|(id, letter)| Seat {
            is_live: letter.is_lowercase(),
            is_joining: letter.eq_ignore_ascii_case(&'j'),
            ..seat(id, "a")
        });
        let own = Phase::parse(replicas.as_bytes());
        let count = Count { total: replicas.len(), own, seats: seats.collect() };
        let answer = |id: NodeId| {
            let letter = answers.as_bytes()[usize::try_from(id.get()).expect("few")];
            (letter != b'-').then(|| Phase::parse(&[letter]))
        };
        for level in [Consistency::Quorum, Consistency::LocalQuorum, Consistency::EachQuorum] {
            assert_eq!(count.clone().groups(level, "a")[0].lacking(answer), lacking, "{what}");
        }
    }
}
