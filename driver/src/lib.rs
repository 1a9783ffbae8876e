//! The driver: the part of chinwag that is asynchronous, and the same on every runtime. It runs the
//! state machines of [`protocol`] on a [`Runtime`], and gives a program its [`Node`].
//!
//! Depend on the crate `chinwag`, which re-exports all of this crate and has the overview.
//!
//! ```text
//!            your services, clients, extensions
//!                        |
//!                      Node                        cheap to clone; its last drop is its end
//!                        |
//!    NodeTask ----- Shared: registry, view, links ------ LinkTask, one for each connection
//!        |                                                   |
//!   Membership                                          rpc::Connection       (chinwag-core)
//!        |                                                   |
//!        +------------------- dyn Runtime -------------------+
//! ```

#![cfg_attr(docsrs, feature(doc_cfg))]

#[forbid(unsafe_code)]
mod balance;
#[forbid(unsafe_code)]
mod base;
#[forbid(unsafe_code)]
mod call;
#[forbid(unsafe_code)]
mod health;
#[forbid(unsafe_code)]
mod life;
#[forbid(unsafe_code)]
mod link;
mod message;
#[forbid(unsafe_code)]
mod node;
#[cfg(feature = "secure")]
#[forbid(unsafe_code)]
pub mod secure;
#[cfg(not(feature = "secure"))]
#[forbid(unsafe_code)]
#[path = "secure/plain.rs"]
mod secure;
#[forbid(unsafe_code)]
mod serve;
#[forbid(unsafe_code)]
mod shared;
#[forbid(unsafe_code)]
mod stats;
mod tcp;

/// Items used by macro-generated code and by the simulator. They are not part of the API.
#[doc(hidden)]
pub mod __private {
    pub use std::string::String;

    #[cfg(feature = "macros")]
    pub use chinwag_macros::{Archives, discard};

    pub use crate::message::archive::{explain_payload, payload_to_bytes};
    pub use crate::message::cause::in_wrapped_field;
    pub use crate::message::depth::Level;
    pub use crate::message::field::{Checked, is_field, is_field_with, tags};
    pub use crate::message::layouts::error_hash;
    pub use crate::message::reply_errors::{ErrorTest, ErrorsOf, Opaque};
    pub use crate::message::width::derived::{DerivedGeneric, FieldOf, Unsearched};
    pub use crate::message::width::plan::Of;
    pub use crate::message::width::{Check, TooWide, Widths, check_field, check_named};
    pub use crate::node::simulated;
    pub use crate::serve::signature::{
        Answers, Borrowed, IntoReply, Is, Otherwise, Output, Parameter, ReturnedError, Signature,
        is_output, is_request, is_value,
    };
}

/// Encrypted streams and sealed datagrams without a node, only for fuzzing and benchmarks
/// (`docs/protocol.md` §5.13, §2.6).
#[cfg(feature = "fuzzing")]
pub mod fuzzing {
    pub use crate::secure::fuzzing::{Encryption, posing_as_member, seal};
}

pub use base::{limits, runtime};
pub use bytes::Bytes;
pub use chinwag_core::clock::Timestamp;
pub use chinwag_core::id::NodeId;
pub use chinwag_core::layout::Layout;
pub use chinwag_core::membership::{Config, Event, Member};
pub use chinwag_core::rpc::{Code, Status};
pub use chinwag_core::select::Consistency;
/// The serialization library for messages, in the version that chinwag uses. A program needs no
/// rkyv dependency of its own if its derives have `#[rkyv(crate = chinwag::rkyv)]`.
#[doc(no_inline)]
pub use rkyv;
/// The TLS library, in the version that chinwag uses. [`Builder::crypto_provider`] takes its types.
#[cfg(feature = "secure")]
#[doc(no_inline)]
pub use rustls;

pub use base::point::{plain_point, point};
pub use base::runtime::Runtime;
pub use call::balanced::Balanced;
pub use call::by_view::ByView;
pub use call::client::Client;
#[cfg(feature = "macros")]
pub use chinwag_macros::{Layout, message, service};
pub use life::node_runtime;
pub use life::watch::{Members, Watch};
pub use link::stream_halves::{Incoming, Outgoing};
pub use message::method::Raw;
pub use message::view::View;
pub use message::with;
pub use message::{body, codec};
pub use node::builder::Builder;
pub use node::clock::Clock;
pub use node::extension::ClusterExtension;
pub use node::guest::Guest;
pub use node::handle::Node;
pub use node::on;
#[cfg(feature = "secure")]
pub use secure::secret::Secret;
pub use serve::context::Context;

// The guides import these from the root, so the rustdoc shows them there.
#[doc(inline)]
pub use self::cluster::{Identity, NodeRuntime};
#[doc(inline)]
pub use self::server::Service;

/// Members, their states and metadata, seeds, timestamps, and the life of a [`Node`].
pub mod cluster {
    pub use chinwag_core::clock::Stamp;
    pub use chinwag_core::id::{Epoch, Incarnation};
    pub use chinwag_core::membership::{
        Cause, Death, GoneMember, Metadata, Planes, Snapshot, State,
    };

    pub use crate::base::runtime::Ambient;
    pub use crate::base::text::{cluster_warning, seed_warnings, seeds as split_seeds};
    pub use crate::life::guards::{LeaveGuard, Leaving, WorkGuard};
    pub use crate::life::leave::LeaveReport;
    pub use crate::life::node_runtime::NodeRuntime;
    pub use crate::life::seeds::SeedProvider;
    pub use crate::node::builder::OnRuntime;
    pub use crate::node::guest::GuestBuilder;
    pub use crate::node::identity::Identity;
    pub use crate::node::weak_node::WeakNode;
}

/// The traits that `#[service]` implements, and interceptors.
pub mod server {
    pub use crate::base::proof::Proof;
    pub use crate::serve::context::Caller;
    pub use crate::serve::service::{Handler, Methods, Service, StreamHandler};
    pub use crate::stats::counters::Role;
    pub use crate::stats::interceptor::{CallInfo, Interceptor};
}

/// Requests, replies, streams and fan-out, for use with a [`Client`].
pub mod client {
    pub use chinwag_core::rpc::Headers;

    pub use crate::call::by_view::ViewSender;
    pub use crate::call::fan_out::{Answer, Calls, FanOut};
    pub use crate::call::one_way::sender::OneWaySender;
    pub use crate::call::options::CallOptions;
    pub use crate::call::reply::Reply;
    pub use crate::call::request::Request;
    pub use crate::call::route::{Route, StreamRoute};
    pub use crate::call::stream_call::{CallReader, StreamCall};
    #[cfg(feature = "tower")]
    pub use crate::call::tower::TowerClient;
    pub use crate::link::replaced::Replaced;
    pub use crate::link::stream_halves::Chunk;
    pub use crate::node::node_or_guest::NodeOrGuest;
}

/// The traits that `#[message]` implements, other body formats, and checks of layouts.
pub mod messages {
    pub use chinwag_core::layout::TypeLayout;
    pub use chinwag_core::rpc::{AppError, Fingerprint};

    #[cfg(feature = "cbor")]
    pub use crate::message::codec::Cbor;
    #[cfg(feature = "json")]
    pub use crate::message::codec::Json;
    #[cfg(feature = "prost")]
    pub use crate::message::codec::Proto;
    pub use crate::message::codec::{Codec, Encoded};
    pub use crate::message::layouts::Layouts;
    pub use crate::message::method::{
        Body, Described, Message, Method, Never, Payload, Received, Streaming, call_fingerprint,
        stream_fingerprint,
    };
    pub use crate::message::width::Widths;
    pub use crate::serve::layout_file::{check_layouts, layouts_text};
}

/// Selectors, which pick members for a [`Consistency`] level.
pub mod select {
    pub use chinwag_core::select::{
        Candidate, LocalFirst, Nearest, NodeSelector, Picks, PowerOfTwo, Rendezvous, SelectError,
        Spread, Topology,
    };

    pub use crate::call::group::Group;
}

/// Certificates, and the keys of a running node.
pub mod security {
    pub use chinwag_core::seal::KeyId;
    #[cfg(feature = "secure")]
    pub use chinwag_core::seal::Mode as SecurityMode;

    #[cfg(feature = "secure")]
    pub use crate::node::security::Security;
    #[cfg(feature = "secure")]
    pub use crate::secure::{
        certificates::Certificates, fault::CertificateFault, refusal::RefusalReason,
    };
}

/// Counters, health, metrics and traces.
pub mod monitoring {
    pub use crate::health::condition::{Condition, ConditionState, ConditionStatus, NeedStatus};
    pub use crate::health::node_health::Health;
    pub use crate::node::connections::ConnectionStats;
    pub use crate::node::readiness::Readiness;
    pub use crate::node::routes::HttpResponse;
    pub use crate::stats::counters::{MethodStats, Stats};
    pub use crate::stats::extension::{Counter, ExtensionMetric, Gauge, LabelledMetric};
    pub use crate::stats::latency::Latency;
    pub use crate::stats::metric::{Metric, MetricKind, MetricUnit};
    pub use crate::stats::openmetrics::{OPENMETRICS_END, OPENMETRICS_TYPE};
    pub use crate::stats::trace::{TRACEPARENT, TraceContext};
    pub use crate::stats::view::ViewStats;
}

/// Every error but [`Status`], which is the failure of a call.
pub mod error {
    pub use chinwag_core::clock::{ParseStampError, ParseTimestampError, TimeRangeError};
    pub use chinwag_core::membership::{
        AdvertiseError, BroadcastError, EvictError, MetadataError, SendError,
    };
    pub use chinwag_core::rpc::HeadersError;
    pub use chinwag_core::seal::KeyError;
    pub use chinwag_core::select::{ParseConsistencyError, SelectError};

    pub use crate::call::fan_out::FanOutError;
    pub use crate::life::guards::LeaveGuardError;
    pub use crate::life::seeds::{AddSeedError, SeedError};
    pub use crate::life::watch::WaitError;
    pub use crate::message::malformed::Malformed;
    pub use crate::node::follower::ConnectError;
    pub use crate::node::leave::LeaveError;
    pub use crate::node::readiness::NotReady;
    pub use crate::node::run::RunError;
    #[cfg(feature = "secure")]
    pub use crate::node::security::{RemoveKeyError, RequireCertificatesError, RequireError};
    pub use crate::node::start_error::StartError;
    #[cfg(feature = "secure")]
    pub use crate::secure::secret::SecretError;
    pub use crate::serve::layout_file::LayoutsError;
    pub use crate::serve::service::AddServiceError;
    pub use crate::stats::extension::MetricError;
}

/// The entry points with which the store, the leases, the registry and Raft are written, beyond
/// those that every program uses. A [`ClusterExtension`] of your own can use them too.
///
/// **This module changes more often than the rest of the crate.** The changelog lists each break.
///
/// | to | see |
/// |---|---|
/// | report to `chinwag status`, and take its commands | [`Part`](extension::Part), [`NodeExt::parts`](extension::NodeExt::parts) |
/// | decide which calls an outage refuses | [`ConditionExt`](extension::ConditionExt), [`blame_part`](extension::blame_part) |
/// | act late in a leave | [`WorkGuardExt`](extension::WorkGuardExt) |
/// | order waiting requests under overload | [`Queue`](extension::Queue) |
/// | quote a peer's text in a log | [`printable`](extension::printable), [`excerpt`](extension::excerpt) |
/// | reuse a service's methods, or call them under another name | [`include_methods`](extension::include_methods), [`RequestExt`](extension::RequestExt) |
/// | let calls follow a key to another member | [`send_until`](extension::send_until), [`StreamRequest`](extension::StreamRequest), [`StreamCallExt`](extension::StreamCallExt) |
/// | read and save files | [`read_text`](extension::read_text), [`sync_folder_of`](extension::sync_folder_of) |
/// | run in the simulator | [`record_caught_panic`](extension::record_caught_panic), [`check_real_files_allowed`](extension::check_real_files_allowed) |
pub mod extension {
    #[doc(inline)]
    pub use chinwag_core::__driver::{
        endpoint::Reach,
        excerpt,
        queue::{Queue, Ticket},
    };

    pub use crate::base::caught_panic::record_caught_panic;
    pub use crate::base::text::{printable, read as read_text, sync_folder_of, zero_warnings};
    pub use crate::call::following::{StreamRequest, send_until};
    pub use crate::call::request::RequestExt;
    pub use crate::call::stream_call::StreamCallExt;
    pub use crate::health::condition::ConditionExt;
    pub use crate::health::outage::Grace;
    pub use crate::health::part::{Backup, Command, Existence, Part, PartStatus, Parts};
    pub use crate::life::guards::WorkGuardExt;
    #[cfg(feature = "cbor")]
    pub use crate::message::codec::cbor::{CborEncoding, ignored::IgnoredFields};
    pub use crate::message::member_fault::blame_part;
    pub use crate::node::extension::{NodeExt, received_bytes};
    pub use crate::node::permit::{Permission, Permit};
    pub use crate::node::simulated::check_real_files_allowed;
    pub use crate::serve::service::include_methods;
}

/// The protocol as state machines without I/O, from the crate `chinwag-core`. A driver of your own
/// begins with a [`Stack`](protocol::stack::Stack).
pub mod protocol {
    pub use chinwag_core::{
        address, clock, endpoint, id, layout, membership, rng, rpc, seal, select, stack, time,
    };
}
