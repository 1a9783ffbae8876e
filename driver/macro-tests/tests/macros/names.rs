//! The names in generated code clash with none of a program's.

use std::assert_matches;

use chinwag_tokio::{ByView as _, View, body, message};

use crate::cluster;

/// Types with the names of usual type parameters.
mod letters {
    use chinwag_tokio::{View, message, service};

    #[message(name = "s", reply = R)]
    pub(super) struct S(pub(super) D);

    #[message]
    pub(super) struct D(pub(super) u8);

    #[message]
    pub(super) struct R(pub(super) u8);

    pub(super) struct C;

    #[service(name = "c")]
    impl C {
        pub(super) async fn double(&self, request: View<S>) -> R {
            R(2 * request.0.0)
        }
    }

    #[service(name = "t")]
    pub(super) trait T {
        async fn double(&self, request: View<S>) -> R;
    }

    impl T for C {
        async fn double(&self, request: View<S>) -> R {
            C::double(self, request).await
        }
    }
}

#[tokio::test]
async fn services_and_messages_can_be_named_like_type_parameters() {
    use letters::{C, CClient, D, S, TClient, TService};

    let [node] = cluster().await;
    node.add_service(C).expect("added");
    node.add_service(TService(C)).expect("added");

    let request = S(D(4));
    assert_eq!(CClient(node.client(1)).double(&request).await.expect("answered").0, 8);
    assert_eq!(TClient(node.client(1)).double(&request).await.expect("answered").0, 8);
    let view = view_of(&request);
    assert_eq!(CClient(node.client(1)).by_view().double(&view).await.expect("answered").0, 8);
}

fn view_of<T: chinwag_tokio::messages::Payload>(value: &T) -> View<T> {
    View::new(body::encode(value).expect("encoded")).expect("valid")
}

/// Constants with the names of usual variables. A pattern with such a name binds nothing.
#[expect(non_upper_case_globals, dead_code, reason = "only their names matter")]
mod constants {
    use std::fmt;

    use chinwag_tokio::{View, message, service};

    const request: () = ();
    const other: () = ();
    const error: () = ();
    const value_0: () = ();
    const IS_FALLIBLE: usize = 2;

    #[message(app_error = "refused", derive(Debug, PartialEq, PartialOrd))]
    pub(super) struct Refused;

    impl fmt::Display for Refused {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("refused")
        }
    }

    pub(super) struct Shop;

    #[service(name = "shop")]
    impl Shop {
        #[method(name = "viewed")]
        async fn viewed(&self, _: View<Refused>) {}

        #[method(name = "unnamed")]
        pub(super) async fn unnamed(&self, _: u8, value_2: u8, _: u8) -> Option<[u8; IS_FALLIBLE]> {
            Some([value_2; 2])
        }
    }
}

#[tokio::test]
async fn constants_and_parameters_can_be_named_like_generated_variables() {
    let [node] = cluster().await;
    node.add_service(constants::Shop).expect("added");

    let reply = constants::ShopClient(node.client(1)).unnamed(1, 2, 3).await.expect("answered");
    assert_eq!(reply.into_owned().expect("valid"), Some([2, 2]));
}

/// rkyv's derives declare `Tag`, `ArchivedTag`, `Discriminant` and a `Variant..` for each variant.
#[message(derive(Debug, PartialEq))]
enum Tag {
    Plain,
    Nested(Vec<Tag>),
}

#[message(derive(Debug, PartialEq))]
struct Discriminant<T>(T);

#[message(derive(Debug, PartialEq))]
struct VariantOther(u8);

#[message(derive(Debug, PartialEq))]
enum Filter<T> {
    Tagged(Tag, Discriminant<T>),
    Other(VariantOther),
    Fields { deserializer: u8, serializer: u8, resolver: u8, out: u8, value: u8, context: u8 },
}

#[test]
fn types_and_fields_can_be_named_like_the_items_of_rkyvs_derives() {
    let filters = [
        Filter::Tagged(Tag::Nested(vec![Tag::Plain]), Discriminant(7_u8)),
        Filter::Other(VariantOther(1)),
        Filter::Fields {
            deserializer: 1,
            serializer: 2,
            resolver: 3,
            out: 4,
            value: 5,
            context: 6,
        },
    ];
    for filter in filters {
        assert_eq!(view_of(&filter).into_owned().expect("valid"), filter);
    }
    assert_matches!(*view_of(&Tag::Plain), ArchivedTag::Plain);
}

#[message(derive(Debug, PartialEq))]
enum Labelled<Tag: Clone>
where
    Tag: Default,
{
    Tag(u8, Tag),
    Flag(bool),
}

#[test]
fn an_enum_with_a_parameter_named_tag_is_validated_at_the_right_offsets() {
    for value in [Labelled::Tag(1, "longer than eight bytes".to_owned()), Labelled::Flag(true)] {
        assert_eq!(view_of(&value).into_owned().expect("valid"), value);
    }

    let mut bytes = body::encode(&Labelled::<String>::Flag(true)).expect("encoded").to_vec();
    bytes[1] = 2;
    assert!(View::<Labelled<String>>::new(bytes.into()).is_err(), "2 is no `bool`");
}
