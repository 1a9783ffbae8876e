//! [`SendHeaders`]: adds the headers of the command line to every call.

use chinwag_tokio::Status;
use chinwag_tokio::client::Headers;
use chinwag_tokio::error::HeadersError;
use chinwag_tokio::server::{CallInfo, Interceptor};

use crate::session::Failure;

/// An interceptor, so that the call for the member list has the headers too.
#[derive(Clone)]
pub(crate) struct SendHeaders(Headers);

impl SendHeaders {
    /// Parses texts with one `NAME=VALUE` on each line. No error quotes a value, because it may be
    /// secret.
    pub(crate) fn parse(texts: &[String]) -> Result<Self, Failure> {
        let mut headers = Headers::new();
        for line in texts.iter().flat_map(|text| text.lines()) {
            if line.is_empty() {
                continue;
            }
            let (name, value) = split(line).ok_or(Failure::Usage(
                "write each header in `--header` or CHINWAG_HEADERS as NAME=VALUE, with no space \
                 in the name",
            ))?;
            headers.push(name, value.as_bytes()).map_err(|error| match error {
                HeadersError::Key => Failure::Usage("the name of a header has at most 255 bytes"),
                HeadersError::Duplicate => Failure::RepeatedHeader(name.to_owned()),
                _ => Failure::Usage("all headers together have at most 32 KiB"),
            })?;
        }
        Ok(Self(headers))
    }
}

/// Returns the name and the value in `line`. It refuses `name: value==`, which curl would take.
fn split(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.split_once('=')?;
    let is_name = !name.is_empty() && !name.contains(char::is_whitespace);
    is_name.then_some((name, value))
}

impl Interceptor for SendHeaders {
    fn before(&self, call: &mut CallInfo) -> Result<(), Status> {
        for (name, value) in self.0.iter() {
            call.headers_mut().push(name, value)?;
        }
        Ok(())
    }
}
