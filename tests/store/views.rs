//! A stored view has the fingerprint of its type.

use std::assert_matches;

use chinwag::Consistency::Quorum;
use chinwag::messages::{Described, Payload};
use chinwag::{Bytes, View, message};
use chinwag_sim::check;
use chinwag_store::{Keyspace, ReadError};

use crate::deployment::{Deployment, Shape};

#[message(derive(Debug, PartialEq))]
enum State {
    New,
    Paid,
    Shipped,
}

#[message]
struct Order {
    price: u32,
    count: u32,
    state: State,
}

/// `Order` under other names of its types.
#[message]
struct Purchase {
    price: u32,
    count: u32,
    state: State,
}

/// `State` with a variant in front of `Paid`.
#[message(derive(Debug, PartialEq))]
enum LongerState {
    New,
    Reserved,
    Paid,
    Shipped,
}

#[message]
struct WithVariant {
    price: u32,
    count: u32,
    state: LongerState,
}

#[message]
struct WithSwappedFields {
    count: u32,
    price: u32,
    state: State,
}

#[message]
struct WithFloat {
    price: f32,
    count: u32,
    state: State,
}

#[message]
struct WithField {
    price: u32,
    count: u32,
    state: State,
    is_gift: bool,
}

fn shipped() -> View<Order> {
    View::of(&Order { price: 900, count: 2, state: State::Shipped }).expect("it encodes")
}

/// Asserts that the key `view` is refused as a `T`, and that the key `bare` is misread as one.
async fn assert_only_bare_bytes_are_misread<T: Payload + Described>(orders: &Keyspace) {
    let refusal = orders.get_view::<T>("view", Quorum).await.expect_err("another type");
    assert_matches!(refusal, ReadError::Malformed(_), "{refusal}");
    assert!(refusal.to_string().contains("another layout"), "{refusal}");
    assert!(orders.get_view::<T>("bare", Quorum).await.expect("unchecked").is_some());
}

#[test]
fn a_view_is_read_only_with_its_own_layout() {
    check(0..1, |world| async move {
        let orders = Deployment::start(&world, Shape::new(1, 1)).await.keyspace(0);
        let order = shipped();
        orders.put("view", &order, Quorum).await.expect("it is alone");
        orders.put("bare", order.bytes().clone(), Quorum).await.expect("it is alone");

        for key in ["view", "bare"] {
            let found = orders.get_view::<Purchase>(key, Quorum).await.expect("the same layout");
            assert_eq!(found.expect("it was put").bytes(), order.bytes());
        }
        assert!(orders.get_view::<Order>("none", Quorum).await.expect("it is alone").is_none());

        assert_only_bare_bytes_are_misread::<WithVariant>(&orders).await;
        assert_only_bare_bytes_are_misread::<WithSwappedFields>(&orders).await;
        assert_only_bare_bytes_are_misread::<WithFloat>(&orders).await;
        assert_only_bare_bytes_are_misread::<WithField>(&orders).await;
        let misread = View::<WithVariant>::new(order.bytes().clone()).expect("unchecked");
        assert_eq!(misread.state, ArchivedLongerState::Paid);
    });
}

/// Release 0.2.0 reads a value with `View::new`.
#[test]
fn the_last_release_reads_a_stored_view() {
    let order = View::<Order>::new(shipped().into()).expect("the header is skipped");
    assert_eq!(order.price, 900);
    assert_eq!(order.state, ArchivedState::Shipped);

    let names = View::of(&vec!["a name that is not inline".to_owned()]).expect("it encodes");
    let read = View::<Vec<String>>::new(Bytes::from(&names)).expect("the header is skipped");
    assert_eq!(read[0], names[0]);
}

#[test]
fn the_stored_form_never_changes() {
    assert_eq!(
        Bytes::from(shipped())[..16],
        *b"\xffview\x01\xc1\x9e\x2c\xea\x6a\xb4\x82\x1b\xc8\x09"
    );
}

#[test]
fn a_cut_value_is_refused() {
    let stored = Bytes::from(shipped());
    for len in [0, 8, 16, 20] {
        assert!(View::<Order>::from_stored(stored.slice(..len)).is_err(), "{len}");
    }
}
