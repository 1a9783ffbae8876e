//! [`Limits`]: the size limits on messages sent to the peer (`docs/protocol.md` §5.7.1).

use alloc::format;
use alloc::string::String;

use bytes::Bytes;

use super::content::content_len;
use super::frame::FrameHeader;
use super::hello::PeerHello;
use super::methods::are_names_valid;
use crate::rpc::types::config::{ATTACHMENTS_MAX, Config};
use crate::rpc::types::errors::{RequestError, RespondError};
use crate::rpc::types::headers::Headers;
use crate::rpc::types::request::Request;
use crate::rpc::types::sizes::chunk_len_max;
use crate::rpc::types::status::{Code, Status};

/// The largest body and header block that the peer accepts, in bytes. Until its hello arrives, this
/// side's own limits stand in.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    message_len_max: u32,
    headers_len_max: u32,
}

impl Limits {
    pub(crate) fn of(peer: &PeerHello) -> Self {
        let PeerHello { message_len_max, headers_len_max, .. } = *peer;
        Self { message_len_max, headers_len_max }
    }

    pub(crate) fn of_config(config: &Config) -> Self {
        let Config { message_len_max, headers_len_max, .. } = *config;
        Self { message_len_max, headers_len_max }
    }

    /// Returns whether a message is within the limits. `len` is its body length including
    /// attachments.
    pub(crate) fn accept(self, len: usize, attachments: &[Bytes], headers: &Headers) -> bool {
        attachments.len() <= ATTACHMENTS_MAX
            && !exceeds(len, self.message_len_max)
            && !exceeds(headers.encoded_len(), self.headers_len_max)
    }

    /// Checks the names and sizes of a request or one-way message, and returns the first violation.
    pub(crate) fn check(self, request: &Request<'_>) -> Result<(), RequestError> {
        let len = content_len(request.body.len(), request.attachments);
        let headers_len = request.headers.encoded_len();
        let chunk_len = chunk_len_max(request.chunk_len_max);
        let len_max = self.message_len_max;
        let headers_len_max = self.headers_len_max as usize;

        if !are_names_valid(request.service, request.method) {
            Err(RequestError::Name)
        } else if request.attachments.len() > ATTACHMENTS_MAX || exceeds(len, len_max) {
            Err(RequestError::TooLarge { len, len_max: len_max as usize })
        } else if headers_len > headers_len_max {
            Err(RequestError::HeadersTooLarge { len: headers_len, len_max: headers_len_max })
        } else if request.shape.is_streaming() && chunk_len > len_max {
            // The peer would refuse a stream whose chunks may exceed its message limit (§5.12.5).
            let len = chunk_len as usize;
            let len_max = len_max as usize;
            Err(RequestError::ChunkTooLarge { len, len_max })
        } else {
            Ok(())
        }
    }

    /// Returns the error text for a received message with this header that exceeds the limits.
    pub(crate) fn exceeded_by(self, header: FrameHeader) -> String {
        let len = header.body_len;
        let Self { message_len_max, headers_len_max } = self;
        if len > message_len_max {
            format!("the message has {len} bytes, and its receiver accepts {message_len_max}")
        } else {
            format!("the headers have more than the {headers_len_max} bytes that are accepted")
        }
    }

    /// Returns the status to send in place of a response of `len` bytes that failed with `why`.
    pub(crate) fn refused(self, why: RespondError, len: usize, headers: &Headers) -> Status {
        match why {
            RespondError::Full => Status::new(
                Code::Overloaded,
                "the answer was dropped: answers that wait to be sent fill the called node \
                 (`answers_out_max`, `held_max`)",
            ),
            _ => Status::new(
                Code::TooLarge,
                format!(
                    "the reply has {len} bytes and headers of {}, and the caller takes at most {} \
                     (`message_len_max`) and {} (`headers_len_max`)",
                    headers.encoded_len(),
                    self.message_len_max,
                    self.headers_len_max,
                ),
            ),
        }
    }
}

pub(crate) fn exceeds(len: usize, len_max: u32) -> bool {
    u32::try_from(len).map_or(true, |len| len > len_max)
}

#[cfg(test)]
mod tests {
    //! Tests of the size and name checks that run before a message is sent.

    use alloc::vec;

    use super::*;
    use crate::rpc::types::fingerprint::Fingerprint;
    use crate::rpc::types::request::Shape;

    /// §5.7.1.
    #[test]
    fn a_message_is_within_what_the_peer_accepts() {
        let limits = Limits { message_len_max: 100, headers_len_max: 10 };
        let headers = Headers::new().with("key", b"1234").expect("it is short");
        let short = vec![Bytes::new()];
        let many = vec![Bytes::new(); ATTACHMENTS_MAX + 1];
        let request = |body| Request {
            service: "s",
            method: "m",
            fingerprint: Fingerprint::new(1),
            headers: Headers::new(),
            deadline: None,
            body,
            attachments: &[],
            shape: Shape::UNARY,
            chunk_len_max: 101,
            depth: 0,
            caller: 0,
            sharing: crate::rpc::Sharing::default(),
        };
        let fits = [0; 100];
        let long = [0; 101];
        for (request, expected) in [
            (request((&fits).into()), Ok(())),
            (request((&long).into()), Err(RequestError::TooLarge { len: 101, len_max: 100 })),
            // The body is padded before what is attached.
            (
                Request { attachments: &short, ..request((&fits).into()) },
                Err(RequestError::TooLarge { len: 112, len_max: 100 }),
            ),
            (
                Request { attachments: &many, ..request((&[]).into()) },
                Err(RequestError::TooLarge { len: 0, len_max: 100 }),
            ),
            (Request { headers: headers.clone(), ..request((&fits).into()) }, Ok(())),
            (
                Request {
                    headers: headers.with("k", b"").expect("short"),
                    ..request((&fits).into())
                },
                Err(RequestError::HeadersTooLarge { len: 14, len_max: 10 }),
            ),
            (
                Request { shape: Shape::CLIENT_STREAMING, ..request((&fits).into()) },
                Err(RequestError::ChunkTooLarge { len: 101, len_max: 100 }),
            ),
            (Request { method: "", ..request((&long).into()) }, Err(RequestError::Name)),
        ] {
            assert_eq!(limits.check(&request), expected);
        }
    }
}
