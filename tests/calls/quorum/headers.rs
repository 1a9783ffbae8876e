//! A header has one value, which only `set` replaces and no log shows.

use chinwag::client::{CallOptions, Headers};
use chinwag::error::HeadersError;
use chinwag::server::{CallInfo, Interceptor, Role};
use chinwag::{Code, Context, Node, Status, service};
use chinwag_sim::check;

use crate::repeated_headers::as_received;

fn headers(pairs: &[(&str, &str)]) -> Headers {
    let mut headers = Headers::new();
    for (key, value) in pairs {
        headers.push(key, value.as_bytes()).expect("it fits");
    }
    headers
}

#[test]
fn all_pairs_of_a_key_go_and_the_others_keep_their_order() {
    let mut sent = as_received(&[("user", "root"), ("a", "1"), ("user", "x"), ("users", "2")]);
    assert_eq!(sent.iter().filter(|(key, _)| *key == "user").count(), 2, "both arrive");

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

#[test]
fn a_second_value_is_refused_and_changes_nothing() {
    let mut sent = headers(&[("user", "root")]);
    let error = sent.push("user", b"ada").expect_err("it has a value").to_string();
    assert!(error.contains("`set`") && error.contains("`set_header`"), "{error}");
    assert_eq!(sent, headers(&[("user", "root")]));
}

#[test]
fn the_errors_of_a_status_replace_those_of_the_answer() {
    let received = as_received(&[("error.shop", "first"), ("error.shop", "second"), ("own", "1")]);
    let status = Status::new(Code::AppError, "").with_headers(received);

    let mut answer = headers(&[("error.shop", "stale"), ("cost", "5")]);
    status.add_errors_to(&mut answer).expect("they fit");
    assert_eq!(answer, headers(&[("cost", "5"), ("error.shop", "first")]));
}

struct Tags;

#[service(name = "tags")]
impl Tags {
    /// Returns the values of the header `tag`.
    #[method(name = "list")]
    async fn list(&self, cx: &Context) -> String {
        let tags = cx.headers().iter().filter(|(key, _)| *key == "tag");
        tags.map(|(_, value)| String::from_utf8_lossy(value)).collect()
    }

    /// Returns the context as a log shows it.
    #[method(name = "show")]
    async fn show(&self, cx: &Context) -> String {
        format!("{cx:?}")
    }
}

struct PushTag;

impl Interceptor for PushTag {
    fn before(&self, call: &mut CallInfo) -> Result<(), Status> {
        Ok(call.headers_mut().push("tag", b"ada")?)
    }
}

#[test]
fn a_handler_never_reads_a_forged_value_in_place_of_a_pushed_one() {
    check(0..1, |world| async move {
        let nodes = world.cluster(2, |node: &Node| node.add_service(Tags)).await;
        nodes[1].add_interceptor(Role::Inbound, PushTag);
        let client = nodes[0].client::<Tags>(2);
        assert_eq!(*TagsClient(client.clone()).list().await.expect("answered"), *"ada");

        let forged = TagsClient(client.header("tag", b"root").expect("it fits"));
        let refusal = forged.list().await.expect_err("it has a value");
        assert!(refusal.message.contains("`set`") && !refusal.may_have_run(), "{refusal}");
    });
}

#[test]
fn clients_and_requests_refuse_a_second_value() {
    check(0..1, |world| async move {
        let nodes = world.cluster(2, |node: &Node| node.add_service(Tags)).await;
        let client = nodes[0].client::<Tags>(2).header("tag", b"a").expect("it fits");
        assert!(client.clone().header("tag", b"b").is_err());
        assert!(client.request::<TagsList>(&()).header("tag", b"b").is_err());
    });
}

#[test]
fn options_clients_and_requests_replace_a_value_on_demand() {
    check(0..1, |world| async move {
        let nodes = world.cluster(2, |node: &Node| node.add_service(Tags)).await;
        let options = CallOptions::new().header("tag", b"a").expect("it fits");
        let options = options.set_header("tag", b"b").expect("it fits");
        let client = nodes[0].client::<Tags>(2).with_options(options.clone());
        let cloned = client.clone().set_header("tag", b"c").expect("it fits");
        let balanced = nodes[0].balanced::<Tags>().with_options(options);
        let balanced = balanced.set_header("tag", b"d").expect("it fits");
        let request = client.request::<TagsList>(&()).set_header("tag", b"e").expect("it fits");

        assert_eq!(*request.send().await.expect("answered").body, *"e");
        assert_eq!(*TagsClient(balanced).list().await.expect("answered"), *"d");
        assert_eq!(*TagsClient(cloned).list().await.expect("answered"), *"c");
        assert_eq!(*TagsClient(client).list().await.expect("answered"), *"b");
    });
}

/// Puts the call, as a log shows it, into the header `tag`.
struct ShowCall;

impl Interceptor for ShowCall {
    fn before(&self, call: &mut CallInfo) -> Result<(), Status> {
        let shown = format!("{call:?}");
        Ok(call.headers_mut().set("tag", shown.as_bytes())?)
    }
}

#[test]
fn a_log_shows_the_names_of_headers_and_no_value() {
    check(0..1, |world| async move {
        let nodes = world.cluster(2, |node: &Node| node.add_service(Tags)).await;
        let client = nodes[0].client::<Tags>(2).header("token", b"hush").expect("it fits");
        let client = TagsClient(client);
        let context = client.show().await.expect("answered").to_string();
        nodes[1].add_interceptor(Role::Inbound, ShowCall);
        let call = client.list().await.expect("answered").to_string();

        for shown in [context, call] {
            assert!(shown.contains("token"), "{shown}");
            assert!(!shown.contains("hush") && !shown.contains("104, 117, 115"), "{shown}");
        }
    });
}
