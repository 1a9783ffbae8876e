//! `Headers::set` and `Headers::remove`.

use chinwag::{Headers, HeadersError};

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
