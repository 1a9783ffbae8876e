//! The interceptors of the rustdoc of `Interceptor`.

use chinwag::server::{CallInfo, Interceptor};
use chinwag::{Code, Context, Status, service};

/// Sends a token with each call.
pub(crate) struct SendToken(pub(crate) &'static str);

impl Interceptor for SendToken {
    fn before(&self, call: &mut CallInfo) -> Result<(), Status> {
        Ok(call.headers_mut().set("token", self.0.as_bytes())?)
    }
}

/// Refuses calls without a known token. Its function returns the user who has a token.
pub(crate) struct Authenticate(pub(crate) fn(&[u8]) -> Option<&'static str>);

impl Interceptor for Authenticate {
    fn before(&self, call: &mut CallInfo) -> Result<(), Status> {
        let Some(user) = call.headers().get("token").and_then(self.0) else {
            return Err(Status::new(Code::PermissionDenied, "the token is missing or unknown"));
        };
        call.headers_mut().remove("token"); // no handler needs it
        Ok(call.headers_mut().set("user", user.as_bytes())?)
    }
}

pub(crate) struct Account;

#[service(name = "account")]
impl Account {
    #[method(name = "user")]
    pub(crate) async fn user(&self, cx: &Context) -> String {
        String::from_utf8_lossy(cx.headers().get("user").unwrap_or_default()).into()
    }
}
