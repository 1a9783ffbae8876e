//! The methods that replace, remove and append headers.

use chinwag::client::Headers;
use chinwag::error::HeadersError;
use chinwag::{Context, service};
use chinwag_sim::check;

fn headers(pairs: &[(&str, &str)]) -> Headers {
    let mut headers = Headers::new();
    for (key, value) in pairs {
        headers.push(key, value.as_bytes()).expect("it fits");
    }
    headers
}

#[test]
fn all_pairs_of_a_key_go_and_the_others_keep_their_order() {
    let mut sent = headers(&[("user", "root"), ("a", "1"), ("user", ""), ("users", "2")]);
    sent.set("user", b"ada").expect("it fits");
    assert_eq!(sent, headers(&[("a", "1"), ("users", "2"), ("user", "ada")]));

    for key in ["absent", "user", "a", "users"] {
        sent.remove(key);
    }
    assert!(sent.is_empty());
}

#[test]
fn the_old_value_makes_room_and_stays_after_an_error() {
    let large = "x".repeat(30 << 10);
    let mut sent = headers(&[("user", &large)]);
    sent.set("user", large.as_bytes()).expect("it fits in place of the old value");

    assert_eq!(sent.set("user", &[0; 32 << 10]), Err(HeadersError::TooLarge));
    assert_eq!(sent.set("", b""), Err(HeadersError::Key));
    assert_eq!(sent, headers(&[("user", &large)]));
}

struct Tags;

#[service(name = "tags")]
impl Tags {
    /// Sets the header `tag` to each of the request's values in turn, and returns their number.
    #[method(name = "copy")]
    async fn copy(&self, cx: &Context) -> u32 {
        let mut count = 0;
        for (key, value) in cx.headers().iter().filter(|(key, _)| *key == "tag") {
            cx.set_header(key, value).expect("it fits");
            count += 1;
        }
        count
    }
}

#[test]
fn a_handler_replaces_a_header_while_clients_and_requests_append() {
    check(0..1, |world| async move {
        let nodes = world.cluster(2, |node: &chinwag::Node| node.add_service(Tags)).await;
        let client = nodes[0].client::<Tags>(2).header("tag", b"1").expect("it fits");
        let client = client.header("tag", b"2").expect("it fits");
        let request = client.request::<TagsCopy>(&()).header("tag", b"3").expect("it fits");

        let reply = request.send().await.expect("answered");
        assert_eq!((reply.body.to_native(), reply.headers), (3, headers(&[("tag", "3")])));
    });
}
