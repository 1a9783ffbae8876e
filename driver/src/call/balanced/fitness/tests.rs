use super::Fitness::*;
use super::*;

const FINE: Facts =
    Facts { connection: Connection::Answering, record: None, is_leaving: false, is_ejected: false };

#[test]
fn each_kind_of_call_judges_each_kind_of_member() {
    let with = |connection| Facts { connection, ..FINE };
    let silent = with(Connection::Silent);
    let unreachable = with(Connection::Unreachable);
    let recent = Some(RecordAge::Recent);
    let stale = Some(RecordAge::Stale);

    // The columns are the calls with each routing, and then one by key that may not ask again.
    let calls = [
        CallTraits { routing: Routing::Free, may_ask_again: true },
        CallTraits { routing: Routing::ByKey, may_ask_again: true },
        CallTraits { routing: Routing::Bound, may_ask_again: true },
        CallTraits { routing: Routing::ByKey, may_ask_again: false },
    ];
    for (member, expected) in [
        (FINE, [Ready; 4]),
        (with(Connection::NotDialled), [NotDialled; 4]),
        (unreachable, [Unreachable; 4]),
        (silent, [Silent, Silent, Ready, Silent]),
        (Facts { is_ejected: true, ..FINE }, [Ejected, Ready, Ready, Ready]),
        (Facts { is_leaving: true, ..FINE }, [Ready, Leaving, Ready, Leaving]),
        (Facts { record: recent, ..FINE }, [Lacking, Lacking, Lacking, LackingAtACost]),
        (Facts { record: stale, ..FINE }, [Lacking, Ready, Ready, LackingAtACost]),
        // Two reasons at once.
        (Facts { record: recent, ..silent }, [Silent, Silent, Lacking, Silent]),
        (
            Facts { record: stale, ..unreachable },
            [Lacking, Unreachable, Unreachable, LackingAtACost],
        ),
        (
            Facts { record: stale, is_leaving: true, ..FINE },
            [Lacking, Leaving, Ready, LackingAtACost],
        ),
        (
            Facts { record: stale, is_ejected: true, ..FINE },
            [Lacking, Ready, Ready, LackingAtACost],
        ),
        (Facts { is_ejected: true, ..silent }, [Silent, Silent, Ready, Silent]),
        (
            Facts { is_ejected: true, ..unreachable },
            [Ejected, Unreachable, Unreachable, Unreachable],
        ),
    ] {
        assert_eq!(calls.map(|call| fitness(call, member)), expected, "{member:?}");
    }
}

#[test]
fn members_are_ordered_by_their_chance_to_serve_a_call() {
    // Whether each is avoided, and whether an overloaded member is preferred to it.
    let best_first = [
        (Ready, false, false),
        (NotDialled, false, false),
        (Ejected, true, false),
        (Lacking, true, true),
        (Leaving, true, true),
        (LackingAtACost, true, true),
        (Silent, true, true),
        (Unreachable, true, false),
    ];
    assert!(best_first.is_sorted());
    for row @ (fitness, ..) in best_first {
        assert_eq!((fitness, fitness.is_avoided(), fitness.is_worse_than_overloaded()), row);
    }
}
