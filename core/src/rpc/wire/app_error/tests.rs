extern crate std;

use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;

use super::*;

#[derive(Archive, Serialize, Deserialize, Debug, PartialEq, Clone)]
enum ShopError {
    Empty,
    Missing { articles: Vec<String>, since: u64 },
}

impl AppError for ShopError {
    const NAME: &'static str = "shop";
}

impl fmt::Display for ShopError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => f.write_str("the shop is empty"),
            Self::Missing { articles, .. } => write!(f, "{} are missing", articles.len()),
        }
    }
}

/// An error type with the same name and another layout. Any four bytes are a valid value.
#[derive(Archive, Serialize, Deserialize, Debug, PartialEq)]
struct Later(u32);

impl AppError for Later {
    const NAME: &'static str = "shop";
}

impl fmt::Display for Later {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("later")
    }
}

fn missing(count: usize) -> ShopError {
    ShopError::Missing { articles: vec!["bread".into(); count], since: 7 }
}

/// §5.5.5.
#[test]
fn an_error_comes_back_as_what_it_was_whatever_else_is_beside_it() {
    for error in [ShopError::Empty, missing(0), missing(3), missing(500)] {
        let status = Status::from(error.clone());
        assert_eq!((status.code, status.message.clone()), (Code::AppError, error.to_string()));
        assert!(status.may_have_run());
        // As the driver sends it: its headers are those of the handler, and the error.
        let mut headers = Headers::new().with("cost", b"5").unwrap();
        status.add_errors_to(&mut headers).unwrap();
        assert_eq!(headers.get("cost"), Some(&b"5"[..]));
        let arrived = Status::new(Code::AppError, "").with_headers(headers);
        assert_eq!(arrived.app_error(), Some(error));
    }
}

#[test]
fn what_is_no_such_error_is_none() {
    let status = Status::from(missing(2));
    assert_eq!(status.app_error::<Later>(), None, "another layout");
    assert_eq!(Status::new(Code::AppError, "5").app_error::<ShopError>(), None);
    let (key, value) = status.headers().iter().next().unwrap();
    for cut in 0..value.len() {
        let headers = Headers::new().with(key, &value[..cut]).unwrap();
        let cut = Status::new(Code::AppError, "").with_headers(headers);
        assert_eq!(cut.app_error::<ShopError>(), None);
    }
    for at in 0..value.len() {
        let mut value = value.to_vec();
        value[at] ^= 0x55;
        let headers = Headers::new().with(key, &value).unwrap();
        // Any result is acceptable, except a panic.
        let _ = Status::new(Code::AppError, "").with_headers(headers).app_error::<ShopError>();
    }
}

#[test]
fn an_error_that_no_header_holds_says_so() {
    let status = Status::from(missing(5_000));
    assert_eq!((status.code, status.app_error::<ShopError>()), (Code::TooLarge, None));
    assert!(status.message.contains("`shop` has") && status.message.contains("32 KiB"));
}
