//! Reads and writes configurations with serde (feature `serde`).
//!
//! ```toml
//! preset = "wan"              # membership alone: what is not said here is as the preset has it
//! cluster = "shop"
//! probe_interval = "2s 500ms" # durations as people write them
//! ```
//!
//! This file lists every configuration field again. A missing field is a compile error, so none can
//! be forgotten.

use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use serde::de::{Deserializer, Error, IgnoredAny, Visitor};
use serde::ser::{SerializeStruct, Serializer};
use serde::{Deserialize, Serialize};

use crate::excerpt;
use crate::membership::{self, Planes};
use crate::rpc;
use crate::time::parse_duration;

/// A duration that is serialised as readable text, such as `"1s 500ms"`.
#[derive(Clone, Copy)]
pub(crate) struct Human(Duration);

impl From<Duration> for Human {
    fn from(duration: Duration) -> Self {
        Self(duration)
    }
}

impl From<Human> for Duration {
    fn from(human: Human) -> Self {
        human.0
    }
}

impl Serialize for Human {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&humantime::format_duration(self.0))
    }
}

impl<'de> Deserialize<'de> for Human {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct Text;
        impl Visitor<'_> for Text {
            type Value = Human;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a duration with its unit, such as \"1s 500ms\"")
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<Human, E> {
                parse_duration(text).map(Human).map_err(E::custom)
            }
        }
        from.deserialize_str(Text)
    }
}

/// Serialises an optional duration as readable text, such as `"1s 500ms"`.
pub(crate) fn human<S: Serializer>(duration: &Option<Duration>, to: S) -> Result<S::Ok, S::Error> {
    duration.map(Human).serialize(to)
}

/// The constructor of a named base configuration, such as `lan`. Fields given in the file override
/// the base.
#[derive(Clone, Copy)]
struct Preset(fn() -> membership::Config);

impl Preset {
    fn or(given: Option<Self>, default: membership::Config) -> membership::Config {
        given.map_or(default, |Self(preset)| preset())
    }
}

impl<'de> Deserialize<'de> for Preset {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        use membership::Config;
        let known = [
            ("local", Self(Config::local)),
            ("fast", Self(Config::fast)),
            ("lan", Self(Config::lan)),
            ("wan", Self(Config::wan)),
        ];
        one_of(from, "preset", &known)
    }
}

/// [`Planes`], the transports in use, deserialised from a name: `both` or `stream_only`.
#[derive(Clone, Copy, Serialize)]
#[serde(transparent)]
struct NamedPlanes(Planes);

impl From<Planes> for NamedPlanes {
    fn from(planes: Planes) -> Self {
        Self(planes)
    }
}

impl From<NamedPlanes> for Planes {
    fn from(named: NamedPlanes) -> Self {
        named.0
    }
}

impl<'de> Deserialize<'de> for NamedPlanes {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        one_of(from, "planes", &[("both", Planes::Both), ("stream_only", Planes::StreamOnly)])
            .map(Self)
    }
}

/// Deserialises a name and returns its value in `known`, ignoring case, `_`, `-` and spaces. `what`
/// names the setting in the error message.
fn one_of<'de, D: Deserializer<'de>, T: Copy>(
    from: D,
    what: &str,
    known: &[(&str, T)],
) -> Result<T, D::Error> {
    let given = String::deserialize(from)?;
    let letters = |name: &str| name.trim().replace(['_', '-', ' '], "").to_ascii_lowercase();
    let found = known.iter().find(|(name, _)| letters(name) == letters(&given));
    found.map(|(_, value)| *value).ok_or_else(|| {
        let names: Vec<&str> = known.iter().map(|(name, _)| *name).collect();
        let names = names.join("`, `");
        let given = excerpt(&given);
        D::Error::custom(format_args!("unknown {what} `{given}`, expected one of `{names}`"))
    })
}

/// Returns `why`, or an excerpt of it if it quotes a long key or value.
fn shortened<E: Error>(why: E) -> E {
    /// The most bytes of an error that stays whole. The one for an unknown key lists all keys.
    const LEN_MAX: usize = 2_000;

    let text = why.to_string();
    if text.len() <= LEN_MAX { why } else { E::custom(excerpt(text)) }
}

/// Implements `Serialize` and `Deserialize` for a configuration. Each field is converted through
/// the type listed beside it.
///
/// A field marked `unless default` is not written at its default, so that the file follows a later
/// change of that default. The `gone` keys stand in stored files, but have no field. They are read
/// at any value, and ignored.
macro_rules! fields {
    (
        $config:ty, $([preset: $preset:ty],)? $((gone: $($gone:ident),*),)?
        { $($field:ident: $kind:ty $([unless $default:ident])?,)* }
    ) => {
        const _: () = {
            #[derive(Deserialize)]
            #[serde(deny_unknown_fields)]
            struct Given {
                $(preset: Option<$preset>,)?
                $($field: Option<$kind>,)*
                $($(
                    #[expect(dead_code, reason = "only the key matters")]
                    $gone: Option<IgnoredAny>,
                )*)?
            }

            impl<'de> Deserialize<'de> for $config {
                fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                    let given = Given::deserialize(from).map_err(shortened)?;
                    let base = Self::default();
                    $(let base = <$preset>::or(given.preset, base);)?
                    Ok(Self { $($field: given.$field.map_or(base.$field, Into::into),)* })
                }
            }

            impl Serialize for $config {
                fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                    let skipped: &[Option<&str>] = &[$($(
                        (self.$field == Self::$default().$field).then_some(stringify!($field)),
                    )?)*];
                    let count = [$(stringify!($field)),*].len() - skipped.iter().flatten().count();

                    let mut fields = to.serialize_struct("Config", count)?;
                    $(
                        let key = stringify!($field);
                        if skipped.contains(&Some(key)) {
                            fields.skip_field(key)?;
                        } else {
                            fields.serialize_field(key, &<$kind>::from(self.$field.clone()))?;
                        }
                    )*
                    fields.end()
                }
            }
        };
    };
}

fields! {
    membership::Config,
    [preset: Preset],
    (gone: nacks, buddy, second_hand_deaths_doubted, probes_as_published, pause_guard),
    {
        cluster: String,
        planes: NamedPlanes,
        datagram_len_max: usize,
        probe_interval: Human,
        probe_timeout_max: Human,
        probe_timeout_min: Human,
        indirect_probes: usize,
        stream_pings: bool,
        awareness_max: u8,
        pause_forgiven: Human,
        suspicion_max_mult: u32,
        confirmations: usize,
        refusals: bool,
        quarantine: bool,
        gossip_interval: Human,
        gossip_fanout: usize,
        retransmit_mult: u32,
        sync_interval: Human,
        sync_interval_min: Human,
        sync_timeout: Human,
        sync_rate_max: u32,
        join_retry_min: Human,
        join_retry_max: Human,
        join_fanout: usize,
        reconnect_interval: Human,
        seed_interval: Human,
        tombstone_lifetime: Human,
        tombstones_max: usize,
        leave_acks: usize,
        leave_timeout: Human,
    }
}

fields! {
    rpc::Config,
    (gone: response_window_max, answer_wait_max),
    {
        in_flight_max: u32,
        message_len_max: u32,
        headers_len_max: u32,
        request_budget: u32,
        stream_reserve_max: u32,
        stream_pool_max: u32,
        stream_window: u32,
        stream_window_max: u32,
        response_window: u32,
        waiting_calls_max: usize,
        waiting_len_max: usize,
        room_wait_max: Human,
        methods_max: u16,
        outbound_len_max: usize,
        answers_out_max: usize,
        events_max: usize,
        recv_len: usize,
        transmit_len_max: usize,
        fragment_len: usize,
        interleaved_max: u8,
        hello_timeout: Human,
        keepalive_calls: Human,
        keepalive_idle: Human,
        keepalive_timeout: Human,
        drain_timeout: Human,
        version_min: u8,
        version_max: u8 [unless default],
    }
}

#[cfg(test)]
mod tests;
