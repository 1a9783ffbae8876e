//! `?` in a handler.

use std::error::Error;
use std::io;

use anyhow::Context as _;
use chinwag_tokio::{Code, Consistency, Context, Status, Timestamp, service};

use crate::cluster;

struct Failing;

#[service(name = "failing")]
impl Failing {
    #[method(name = "fail")]
    async fn fail(&self, cx: &Context, how: String) -> Result<(), Status> {
        let disk = || io::Error::other("the disk is full");
        match &*how {
            "io" => Err(disk())?,
            "boxed" => Err(Box::<dyn Error + Send + Sync>::from(disk()))?,
            "local" => Err(Box::<dyn Error>::from("plain text"))?,
            "status" => Err(Box::<dyn Error>::from(Status::new(Code::Overloaded, "later")))?,
            "anyhow" => Err(disk()).context("not saved").map_err(Status::from_error)?,
            "core" => _ = how.parse::<Timestamp>()?,
            "driver" => cx.node().expect("running").add_service(Self)?,
            _ => _ = cx.node().expect("running").select(Consistency::Three)?,
        }
        Ok(())
    }

    #[method(name = "read")]
    async fn read(&self) -> io::Result<u8> {
        Err(io::Error::other("unreadable"))
    }
}

#[tokio::test]
async fn ordinary_errors_become_a_status() -> Result<(), Status> {
    let [one, two] = cluster().await;
    two.add_service(Failing)?;
    let failing = FailingClient(one.client(2));
    let cases = [
        ("io", "AppError: the disk is full"),
        ("boxed", "AppError: the disk is full"),
        ("local", "AppError: plain text"),
        ("status", "Overloaded: later"),
        ("anyhow", "AppError: not saved: the disk is full"),
        ("core", "AppError: a timestamp is microseconds"),
        ("driver", "AppError: the node has a service \"failing\" already"),
        ("select", "AppError: "),
    ];
    for (how, expected) in cases {
        let status = failing.fail(how.into()).await.expect_err(how);
        assert!(status.to_string().starts_with(expected) && status.may_have_run(), "{status}");
    }
    assert_eq!(failing.read().await.expect_err("fails").message, "unreadable");
    Ok(())
}

#[tokio::test]
async fn a_set_up_with_anyhow_compiles_as_the_guides_say() {
    async fn set_up(node: &chinwag_tokio::chinwag::Node) -> anyhow::Result<()> {
        anyhow::bail!("node {} has no file", u64::from(node.id()))
    }

    let [node, _] = cluster().await;
    let failed = node.run(async { Ok(set_up(&node).await?) }, std::future::pending::<()>()).await;
    assert_eq!(failed.expect_err("it fails").to_string(), "node 1 has no file");
}
