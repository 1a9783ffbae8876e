//! A handler passes on a failed fan-out with `?`.

use std::fmt;

use chinwag::message;
use chinwag_leases::NotHolder;

use super::*;

#[message(app_error = "stale")]
#[derive(Debug, PartialEq)]
struct Stale(u64);

impl fmt::Display for Stale {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "member {} has a later value", self.0)
    }
}

#[derive(Clone, Copy, Debug)]
enum Fails {
    WithText,
    AsStale,
    AsNotHolder,
}

/// Fails each write, later on a member with a higher id.
struct Failing(Fails);

#[service(name = "replica")]
impl Failing {
    async fn put(&self, cx: &Context, _: View<Put>) -> Result<(), Status> {
        let id = cx.runtime().id().get();
        cx.runtime().sleep(millis(100 * id)).await;
        Err(match self.0 {
            Fails::WithText => Status::new(Code::Overloaded, "the disk is busy"),
            Fails::AsStale => Stale(id).into(),
            Fails::AsNotHolder => NotHolder::default().into(),
        })
    }
}

#[test]
fn the_status_carries_the_first_typed_error_but_never_not_holder() {
    use Fails::{AsNotHolder, AsStale, WithText};

    // The write fails at the second failure.
    let cases = [
        ([AsStale, AsStale], Some(1)),
        ([WithText, AsStale], Some(2)),
        ([AsNotHolder, AsStale], Some(2)),
        ([AsNotHolder, AsNotHolder], None),
        ([WithText, WithText], None),
    ];
    for (failures, stale_at) in cases {
        check(0..1, move |world| async move {
            let nodes = three(&world, |node| node.add_service(Front)).await;
            nodes[0].add_service(Failing(failures[0])).expect("added");
            nodes[1].add_service(Failing(failures[1])).expect("added");
            nodes[2].add_service(Replica::default()).expect("added");

            let status = FrontClient(nodes[0].client(3)).write(0).await.expect_err("two fail");
            assert_eq!(status.app_error(), stale_at.map(Stale), "{failures:?}");
            assert!(status.app_error::<NotHolder>().is_none(), "{failures:?}");
            assert_eq!((status.code, status.may_have_run()), (Code::AppError, true));
            assert!(status.message.starts_with("1 of 2 needed answers, 2 failures; 1: "));
        });
    }
}
