//! Messages that change between two builds: each is refused by name, or is harmless.

use std::collections::{BTreeMap, VecDeque};
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use chinwag_tokio::chinwag::Node;
use chinwag_tokio::messages::{
    Described, Layouts, Message, Method, Received, TypeLayout, check_layouts, layouts_text,
};
use chinwag_tokio::protocol::rpc::Config;
use chinwag_tokio::server::{Handler, Methods};
use chinwag_tokio::{
    Code, Context, Incoming, Layout, Outgoing, Service, Status, View, message, service,
};
use rkyv::with::{AsBox, Niche, Skip};

use crate::common::{in_time, pair};

/// A method whose request is a list, so that its fingerprint is the same for every `T`.
struct Take<T>(PhantomData<T>);

impl<T: 'static> Method for Take<T>
where
    Vec<T>: Described,
{
    type Request = Vec<T>;
    type Reply = ();
    const NAME: &'static str = "take";
    const LAYOUTS: Layouts = Layouts::of::<Self>();
}

struct Taker<T>(Arc<AtomicBool>, PhantomData<fn(T)>);

impl<T: 'static> Service for Taker<T>
where
    Vec<T>: Described,
{
    const NAME: &'static str = "taker";

    fn methods(methods: &mut Methods<Self>) {
        methods.add::<Take<T>>();
    }
}

impl<T: 'static> Handler<Take<T>> for Taker<T>
where
    Vec<T>: Described,
{
    async fn handle(&self, _: &Context, _: Received<Vec<T>>) -> Result<(), Status> {
        self.0.store(true, Ordering::SeqCst);
        Ok(())
    }
}

/// Whether a handler of `Old` takes a call with `New`, from a peer and from its own node alike.
async fn takes<Old: 'static, New: 'static>(caller: &Node, called: &Node) -> bool
where
    Vec<Old>: Described,
    Vec<New>: Described,
{
    assert_eq!(Take::<Old>::FINGERPRINT, Take::<New>::FINGERPRINT);
    let has_run = Arc::<AtomicBool>::default();
    called.add_service(Taker::<Old>(has_run.clone(), PhantomData)).expect("added");
    let mut results = Vec::new();
    for node in [caller, called] {
        let client = node.client::<Taker<New>>(called.id());
        results.push(client.call_method::<Take<New>>(&Vec::new()).await.map(drop));
    }
    assert!(called.remove_service::<Taker<Old>>());
    let has_run = has_run.load(Ordering::SeqCst);
    for result in results {
        assert_eq!(result.is_ok(), has_run);
        result.err().inspect(|status| assert_refused(status, "the request has", "taker.take"));
    }
    // The texts for the layout file must be equal exactly if the call is accepted.
    assert_eq!(layouts_text::<Taker<Old>>() == layouts_text::<Taker<New>>(), has_run);
    has_run
}

fn assert_refused(status: &Status, part: &str, method: &str) {
    assert_eq!((status.code, status.may_have_run()), (Code::SchemaMismatch, false), "{status}");
    assert!(status.message.contains(part) && status.message.contains(method), "{status}");
}

/// Each row has two versions of a type `T`.
macro_rules! table {
    ($test:ident, $is_taken:literal: $($row:ident { $($old:item)* } { $($new:item)* })*) => {
        #[tokio::test]
        #[allow(dead_code, unused_imports, clippy::type_complexity)]
        async fn $test() {
            $(mod $row {
                pub(super) mod old { use crate::layouts::*; $($old)* }
                pub(super) mod new { use crate::layouts::*; $($new)* }
            })*
            in_time(async {
                let (one, two, _) = pair(Config::default()).await;
                $(
                    let is_taken = takes::<$row::old::T, $row::new::T>(&one, &two).await;
                    assert_eq!(is_taken, $is_taken, stringify!($row));
                )*
            })
            .await;
        }
    };
}

table! { changes_that_could_be_misread_are_refused, false:
    float_to_integer
        { #[message] pub(crate) struct T { readings: Vec<f64> } }
        { #[message] pub(crate) struct T { readings: Vec<i64> } }
    element_width
        { pub(crate) type T = Vec<u32>; } { pub(crate) type T = Vec<u64>; }
    sign
        { pub(crate) type T = u64; } { pub(crate) type T = i64; }
    text_to_bytes
        { pub(crate) type T = String; } { pub(crate) type T = Vec<u8>; }
    swapped_fields
        { #[message] pub(crate) struct T { from: u64, to: u64 } }
        { #[message] pub(crate) struct T { to: u64, from: u64 } }
    renamed_field
        { #[message] pub(crate) struct T { wait_ms: u64 } }
        { #[message] pub(crate) struct T { wait_s: u64 } }
    field_added_in_padding
        { #[message] pub(crate) struct T { id: u64, a: u8 } }
        { #[message] pub(crate) struct T { id: u64, a: u8, b: u8 } }
    inserted_variant
        { #[message] pub(crate) enum T { Get(u64), Delete(u64) } }
        { #[message] pub(crate) enum T { Get(u64), Touch(u64), Delete(u64) } }
    appended_variant
        { #[message] pub(crate) enum T { Get, Put } }
        { #[message] pub(crate) enum T { Get, Put, Touch } }
    discriminants
        { #[message] pub(crate) enum T { Low = 1, High } }
        { #[message] pub(crate) enum T { Low = 2, High } }
    field_of_a_variant
        { #[message] pub(crate) enum T { Move { x: u32, y: u32 } } }
        { #[message] pub(crate) enum T { Move { y: u32, x: u32 } } }
    three_levels_down
        { #[message] pub(crate) struct T(Option<Box<(u8, BTreeMap<u8, [u16; 2]>)>>); }
        { #[message] pub(crate) struct T(Option<Box<(u8, BTreeMap<u8, [i16; 2]>)>>); }
    key_and_value
        { pub(crate) type T = BTreeMap<u32, i32>; } { pub(crate) type T = BTreeMap<i32, u32>; }
    ok_and_error
        { pub(crate) type T = Result<u32, i32>; } { pub(crate) type T = Result<i32, u32>; }
    boxed_by_a_wrapper
        { #[message] pub(crate) struct T(u32); }
        { #[message] pub(crate) struct T(#[rkyv(with = AsBox)] u32); }
    niche
        { #[message] pub(crate) struct T(Option<Box<u32>>); }
        { #[message] pub(crate) struct T(#[rkyv(with = Niche)] Option<Box<u32>>); }
    recursive_and_generic
        { #[message] pub(crate) struct Tree<V>(V, Vec<Tree<V>>); pub(crate) type T = Tree<u64>; }
        { #[message] pub(crate) struct Tree<V>(V, Vec<Tree<V>>); pub(crate) type T = Tree<f64>; }
    mutually_recursive
        { #[message] pub(crate) struct T(#[rkyv(omit_bounds)] Vec<U>);
          #[message] pub(crate) struct U(Box<T>, u32); }
        { #[message] pub(crate) struct T(#[rkyv(omit_bounds)] Vec<U>);
          #[message] pub(crate) struct U(Box<T>, f32); }
    tag
        { #[message] #[layout(tag = "ms")] pub(crate) struct T(u64); }
        { #[message] #[layout(tag = "s")] pub(crate) struct T(u64); }
    opaque_version
        { #[message] pub(crate) struct T(#[layout(opaque = "id/1")] Foreign); }
        { #[message] pub(crate) struct T(#[layout(opaque = "id/2")] Foreign); }
}

table! { changes_that_keep_the_archive_are_harmless, true:
    renamed_types
        { #[message] pub(crate) struct T { item: Item } #[message] pub(crate) struct Item(u8); }
        { #[message] pub(crate) struct T { item: Ware } #[message] pub(crate) struct Ware(u8); }
    another_list
        { pub(crate) type T = Vec<u8>; } { pub(crate) type T = VecDeque<u8>; }
    skipped_field
        { #[message] pub(crate) struct T { id: u64 } }
        { #[message] pub(crate) struct T { #[rkyv(with = Skip)] cache: String, id: u64 } }
    field_that_keeps_its_old_name
        { #[message] pub(crate) struct T { user: u64 } }
        { #[message] pub(crate) struct T { #[layout(rename = "user")] account: u64 } }
    variant_that_keeps_its_old_name
        { #[message] pub(crate) enum T { Delete(u64) } }
        { #[message] pub(crate) enum T { #[layout(rename = "Delete")] Remove(u64) } }
    discriminants_written_out
        { #[message] pub(crate) enum T { Low, High } }
        { #[message] pub(crate) enum T { Low = 0, High = 1 } }
    made_generic
        { #[message] pub(crate) struct T(Vec<u8>); }
        { #[message] pub(crate) struct Of<V>(Vec<V>); pub(crate) type T = Of<u8>; }
    one_recursive_type_as_two
        { #[message] pub(crate) struct T(Vec<T>); }
        { #[message] pub(crate) struct T(#[rkyv(omit_bounds)] Vec<U>);
          #[message] pub(crate) struct U(Vec<T>); }
    derive_instead_of_the_attribute
        { #[message] pub(crate) struct T { id: u64 } }
        { #[derive(rkyv::Archive, rkyv::Serialize)] #[rkyv(derive(Layout))]
          pub(crate) struct T { id: u64 } }
}

/// A type without a layout.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub(crate) struct Foreign(u64);

/// Defines one version of a service in the module `$build`, with the given element types for its
/// request, reply, chunks and error.
macro_rules! build {
    ($build:ident: $request:ty, $reply:ty, $incoming:ty, $outgoing:ty, $error:ty) => {
        #[allow(dead_code)]
        mod $build {
            use super::*;

            #[message(app_error = "fault")]
            #[derive(Debug, PartialEq)]
            pub(super) struct Fault(pub(super) Vec<$error>);

            impl std::fmt::Display for Fault {
                fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                    f.write_str("a fault")
                }
            }

            #[message(name = "job", reply = Vec<$reply>, error = Fault)]
            #[derive(Default)]
            pub(super) struct Job {
                readings: Vec<$request>,
            }

            pub(super) struct Worker;

            #[service(name = "worker")]
            impl Worker {
                pub(super) async fn job(&self, _: View<Job>) -> Result<Vec<$reply>, Fault> {
                    Ok(Vec::new())
                }

                #[method(name = "flow")]
                pub(super) async fn flow(
                    &self,
                    _: Incoming<Vec<$incoming>>,
                    _: Outgoing<Vec<$outgoing>>,
                ) {
                }

                #[method(name = "fail")]
                pub(super) async fn fail(&self) -> Result<(), Fault> {
                    Err(Fault(vec![1_u8.into()]))
                }
            }
        }
    };
}

build!(deployed: f64, f64, f64, f64, f64);
build!(other_request: i64, f64, f64, f64, f64);
build!(other_reply: f64, i64, f64, f64, f64);
build!(other_incoming: f64, f64, i64, f64, f64);
build!(other_outgoing: f64, f64, f64, i64, f64);
build!(other_error: f64, f64, f64, f64, i64);

#[tokio::test]
async fn the_refusal_names_the_part() {
    in_time(async {
        let (one, two, _) = pair(Config::default()).await;
        two.add_service(deployed::Worker).expect("added");
        macro_rules! job {
            ($build:ident) => {
                $build::WorkerClient(one.client(2)).job(&$build::Job::default()).await
            };
        }
        macro_rules! flow {
            ($build:ident) => {
                $build::WorkerClient(one.client(2)).flow().await.expect("opened").reply().await
            };
        }
        job!(deployed).expect("the same build");
        flow!(deployed).expect("the same build");
        for (status, part, method) in [
            (job!(other_request).err(), "the request has", "worker.job"),
            (job!(other_reply).err(), "the reply has", "worker.job"),
            (job!(other_error).err(), "the error has", "worker.job"),
            (flow!(other_incoming).err(), "the incoming chunk has", "worker.flow"),
            (flow!(other_outgoing).err(), "the outgoing chunk has", "worker.flow"),
        ] {
            assert_refused(&status.expect(part), part, method);
        }
        job!(deployed).expect("the connection still knows the method that is right");

        // An error that its method does not declare is checked when it arrives.
        let failed = deployed::WorkerClient(one.client(2)).fail().await.expect_err("fails");
        assert_eq!(failed.app_error(), Some(deployed::Fault(vec![1.0])));
        assert_eq!(failed.app_error::<other_error::Fault>(), None);
    })
    .await;
}

/// `deployed::Job` in a program without layouts.
#[derive(rkyv::Archive, rkyv::Serialize, Default)]
struct PlainJob(Vec<f64>);

impl Message for PlainJob {
    type Reply = Vec<f64>;
    const NAME: &'static str = "job";
    const LAYOUTS: Layouts = Layouts::NONE;
}

struct Plain;

#[service(name = "worker")]
impl Plain {
    async fn job(&self, _: View<PlainJob>) -> Vec<f64> {
        Vec::new()
    }
}

struct Strict;

#[service(name = "worker", strict)]
impl Strict {
    async fn job(&self, _: View<deployed::Job>) -> Vec<f64> {
        Vec::new()
    }
}

#[tokio::test]
async fn an_end_without_layouts_is_taken_unless_the_service_is_strict() {
    in_time(async {
        let (one, two, _) = pair(Config::default()).await;
        let (plain, deep) = (PlainClient(one.client(2)), StrictClient(one.client(2)));
        two.add_service(Plain).expect("added");
        deep.job(&deployed::Job::default()).await.expect("a handler without layouts");
        two.remove_service::<Plain>();
        two.add_service(deployed::Worker).expect("added");
        plain.job(&PlainJob::default()).await.expect("a caller without layouts");
        two.remove_service::<deployed::Worker>();
        two.add_service(Strict).expect("added");
        deep.job(&deployed::Job::default()).await.expect("a caller with layouts");
        let refused = plain.job(&PlainJob::default()).await.expect_err("strict");
        assert_refused(&refused, "did not send the layout of the request", "worker.job");
    })
    .await;
}

#[test]
fn the_file_of_layouts_names_the_changed_field() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("worker.layouts");
    let missing = check_layouts::<deployed::Worker>(&path).expect_err("no file").to_string();
    assert!(missing.contains("worker.layouts") && missing.contains("CHINWAG_WRITE_LAYOUTS=1"));

    let text = layouts_text::<deployed::Worker>().expect("a valid service");
    std::fs::write(&path, text.replace('\n', "\r\n")).expect("written");
    check_layouts::<deployed::Worker>(&path).expect("unchanged");
    let edited = format!("\u{feff}{}", text.replace('\n', " \t\r\n"));
    std::fs::write(&path, edited).expect("written");
    check_layouts::<deployed::Worker>(&path).expect("an editor changes no layout");
    std::fs::write(&path, text.replace('\n', "\r")).expect("written");
    check_layouts::<deployed::Worker>(&path).expect("a line may end with CR alone");
    for order in [u16::to_le_bytes, u16::to_be_bytes] {
        let marked = format!("\u{feff}{text}");
        let utf_16 = Vec::from_iter(marked.encode_utf16().flat_map(order));
        std::fs::write(&path, utf_16).expect("written");
        check_layouts::<deployed::Worker>(&path).expect("PowerShell writes UTF-16");
    }

    let changed = check_layouts::<other_request::Worker>(&path).expect_err("changed").to_string();
    let named: Vec<_> = changed.lines().filter(|line| line.starts_with("  ")).collect();
    assert_eq!(named, ["  worker.job request.readings[] was `f64`, and is `i64`"]);
}

/// Declares one build of a bank, with the parameters of `pay` and the error that it returns.
macro_rules! bank {
    ($build:ident: ($($parameter:ident),*), $name:literal { $($variant:ident),* }) => {
        mod $build {
            use super::*;

            #[message(app_error = $name)]
            #[derive(Debug)]
            pub(super) enum Refusal { $($variant),* }

            impl std::fmt::Display for Refusal {
                fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                    write!(f, "{self:?}")
                }
            }

            type BankResult<T> = Result<T, Refusal>;

            pub(super) struct Bank;

            #[service(name = "bank")]
            impl Bank {
                #[method(name = "pay")]
                async fn pay(&self, $($parameter: u64),*) -> BankResult<u64> {
                    Ok(0 $(+ $parameter)*)
                }

                #[method(name = "history")]
                async fn history(&self, _: Outgoing<u64>) -> Result<(), Refusal> {
                    Err(Refusal::Closed)
                }
            }
        }
    };
}

bank!(first: (from, to, cents), "bank" { Closed });
bank!(renamed: (payer, from, sum), "bank" { Closed });
bank!(swapped: (to, from, cents), "bank" { Closed });
bank!(swapped_and_renamed: (_to, _from, sum), "bank" { Closed });
bank!(more_variants: (from, to, cents), "bank" { Closed, Poor });
bank!(other_error_name: (from, to, cents), "till" { Closed });

/// Returns the complaint of `check_layouts` about `S` and a file with `recorded`, if it has one.
fn complaint<S: Service>(recorded: &str) -> Option<String> {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("bank.layouts");
    std::fs::write(&path, recorded).expect("written");
    check_layouts::<S>(&path).err().map(|error| error.to_string())
}

#[test]
fn the_file_of_layouts_notices_swapped_parameters_but_no_new_names() {
    let recorded = layouts_text::<first::Bank>().expect("a valid service");
    assert_eq!(complaint::<first::Bank>(&recorded), None);
    assert_eq!(complaint::<renamed::Bank>(&recorded), None);

    let swapped = complaint::<swapped::Bank>(&recorded).expect("callers would pay in reverse");
    assert!(swapped.contains("was `from, to, cents`, and is `to, from, cents`"), "{swapped}");
    assert!(complaint::<swapped_and_renamed::Bank>(&recorded).is_some());
}

#[test]
fn the_file_of_layouts_notices_another_error_in_a_signature() {
    let recorded = layouts_text::<first::Bank>().expect("a valid service");
    let grown = complaint::<more_variants::Bank>(&recorded).expect("callers cannot read it");
    for part in ["bank.pay returned error", "bank.history returned error", "Poor"] {
        assert!(grown.contains(part), "{grown}");
    }

    let renamed = complaint::<other_error_name::Bank>(&recorded).expect("callers cannot read it");
    assert!(renamed.contains("was `bank`, and is `till`"), "{renamed}");
}

/// The bank in a build without an error type of its own.
struct PlainBank;

#[service(name = "bank")]
impl PlainBank {
    #[method(name = "pay")]
    async fn pay(&self, from: u64, to: u64, cents: u64) -> Result<u64, Status> {
        Ok(from + to + cents)
    }

    #[method(name = "history")]
    async fn history(&self, _: Outgoing<u64>) {}
}

#[test]
fn the_file_of_layouts_notices_a_change_from_or_to_a_status() {
    let plain = layouts_text::<PlainBank>().expect("a valid service");
    let typed = layouts_text::<first::Bank>().expect("a valid service");

    let gained = complaint::<first::Bank>(&plain).expect("the error is another one");
    for method in ["pay", "history"] {
        assert!(gained.contains(&format!("bank.{method} returned error was `status`")), "{gained}");
    }
    let lost = complaint::<PlainBank>(&typed).expect("the error is another one");
    assert!(lost.contains("and is `status`"), "{lost}");

    assert_eq!(complaint::<first::Bank>(&without_signatures(&plain)), None);
}

#[test]
fn a_file_without_signatures_is_not_checked_for_them() {
    let text = layouts_text::<first::Bank>().expect("a valid service");
    let recorded = without_signatures(&text);
    assert_eq!(complaint::<swapped::Bank>(&recorded), None);
    assert_eq!(complaint::<more_variants::Bank>(&recorded), None);
}

/// Returns a layouts file without its lines about the handlers' signatures.
pub(crate) fn without_signatures(text: &str) -> String {
    let is_kept =
        |line: &&str| !line.contains(" returned error") && !line.contains(" (parameters):");
    text.split_inclusive('\n').filter(is_kept).collect()
}

/// Hashes are part of the wire format.
#[test]
fn hashes_do_not_change() {
    let hashes = [
        TypeLayout::of::<deployed::Job>(),
        TypeLayout::of::<Result<(u8, String), Option<BTreeMap<u16, Box<str>>>>>(),
    ];
    assert_eq!(hashes.map(|layout| layout.hash().to_string()), ["6c5e7e04", "4c0b05c6"]);
}
