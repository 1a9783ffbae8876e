//! The tool in a cluster whose interceptor checks headers.

use chinwag_admin::Admin;
use chinwag_tokio::server::{CallInfo, Interceptor, Role};
use chinwag_tokio::{Code, Status};

use crate::cluster::{Cluster, ended, failure, texts, tool};

pub(crate) struct RequireToken;

impl Interceptor for RequireToken {
    fn before(&self, call: &mut CallInfo) -> Result<(), Status> {
        let headers = call.headers();
        match (headers.get("token"), headers.get("tenant")) {
            (Some(b"Bearer a,b=="), Some(b"acme")) => Ok(()),
            _ => Err(Status::new(Code::AppError, "the token is missing or unknown")),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn headers_come_from_the_command_line_or_the_environment() {
    let cluster = Cluster::start(false, Some(Admin::default())).await;
    for node in &cluster.nodes {
        node.add_interceptor(Role::Inbound, RequireToken);
    }

    let (exit, line) = cluster.fails(&["members"]).await;
    let refusal = "a member refused the tool: AppError: the token is missing or unknown";
    assert_eq!((exit, &*line), (1, refusal));

    let flags = ["--header", "token=Bearer a,b==", "--header", "tenant=acme"];
    assert_eq!(cluster.json(&[&["members"][..], &flags].concat()).await.len(), 3);
    let (before, after) = flags.split_at(2);
    assert_eq!(cluster.json(&[before, &["members"], after].concat()).await.len(), 3);

    let mut call = cluster.command(&["call", "3", "echo", "back", "hello"]);
    call.env("CHINWAG_HEADERS", "token=Bearer a,b==\r\ntenant=acme\n");
    assert_eq!(texts(&ended(call).await), ("hello".into(), String::new()));
}

#[tokio::test]
async fn neither_an_error_nor_the_help_shows_a_header() {
    // If a check lets the command through, it must dial no port but the test's own.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let seed = listener.local_addr().expect("bound").to_string();
    let members = |flags: &[&str]| tool(&[&["members", "--seed", &seed], flags].concat());

    let too_long = format!("token=hush{}", "h".repeat(32 << 10));
    for (header, part) in [
        ("hush", "NAME=VALUE"),
        ("=hush", "NAME=VALUE"),
        ("token: Bearer hush==", "NAME=VALUE"),
        (&too_long, "32 KiB"),
    ] {
        let (exit, line) = failure(members(&["--header", header])).await;
        assert_eq!((exit, line.contains(part), line.contains("hush")), (2, true, false), "{line}");
    }

    let twice = ["--header", "token=hush", "--header", "token=hush2"];
    let (exit, line) = failure(members(&twice)).await;
    assert_eq!((exit, line.contains("`token`"), line.contains("hush")), (2, true, false), "{line}");

    let mut help = tool(&["--help"]);
    help.env("CHINWAG_HEADERS", "token=hush");
    let (text, _) = texts(&ended(help).await);
    assert!(text.contains("CHINWAG_HEADERS") && !text.contains("hush"), "{text}");
}
