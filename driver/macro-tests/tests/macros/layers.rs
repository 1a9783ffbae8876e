//! A client behind tower's layers.

use std::fmt;
use std::time::Duration;

use chinwag_tokio::{Code, Status, View, message, service};
use tower::{ServiceBuilder, ServiceExt};

use crate::cluster;

#[message(name = "halve", reply = u32)]
struct Halve(u32);

#[message(app_error = "odd")]
#[derive(Debug, PartialEq)]
struct Odd(u32);

impl fmt::Display for Odd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} is odd", self.0)
    }
}

struct Halver;

#[service(name = "halver")]
impl Halver {
    async fn halve(&self, halve: View<Halve>) -> Result<u32, Odd> {
        let number = halve.0.to_native();
        if number.is_multiple_of(2) { Ok(number / 2) } else { Err(Odd(number)) }
    }
}

#[tokio::test]
async fn a_status_passes_through_the_layers() {
    let [one, two] = cluster().await;
    let layers = ServiceBuilder::new().concurrency_limit(1).timeout(Duration::from_mins(1));
    let halver = layers.service(one.client::<Halver>(2).into_tower::<Halve>());
    let status = async |number| {
        let error = halver.clone().oneshot(Halve(number)).await.expect_err("it fails");
        *error.downcast::<Status>().expect("a status")
    };

    let unknown = status(4).await;
    assert_eq!((unknown.code, unknown.may_have_run()), (Code::UnknownService, false));
    two.add_service(Halver).expect("added");
    assert_eq!(*halver.clone().oneshot(Halve(4)).await.expect("halved"), 2);
    let odd = status(5).await;
    assert_eq!((odd.app_error(), odd.may_have_run()), (Some(Odd(5)), true));

    let any = one.balanced::<Halver>().into_tower::<Halve>();
    assert_eq!(*any.oneshot(Halve(8)).await.expect("halved"), 4);
}
