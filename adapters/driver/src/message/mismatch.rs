//! The comparison of a caller's types with the handler's, and the status that reports a difference
//! (`docs/protocol.md` §5.2.5).

use chinwag_core::rpc::{CallPart, Code, Fingerprint, MethodName, Status};

/// Compares the fingerprint of `call` with the handler's, `own`. Fails as `SchemaMismatch` if they
/// differ, or if `is_strict` and the caller has omitted a layout that the handler knows.
pub(crate) fn check(call: MethodName<'_>, own: Fingerprint, is_strict: bool) -> Result<(), Status> {
    let MethodName { service, method, fingerprint: theirs } = call;
    if theirs == own {
        return Ok(());
    }
    let mut parts: Vec<CallPart> = own.layouts().differing(theirs.layouts()).collect();
    let theirs_raw = theirs.get();
    let own_raw = own.get();
    if parts.is_empty() {
        // The upper half of a fingerprint stands for the request, the lower half for the reply.
        parts.extend((theirs_raw >> 32 != own_raw >> 32).then_some(CallPart::Request));
        parts.extend((theirs_raw << 32 != own_raw << 32).then_some(CallPart::Reply));
    }
    let text = if !parts.is_empty() {
        let has = if parts.len() == 1 { "has" } else { "have" };
        let detail = match theirs_raw == own_raw {
            true => "a field, an element or a variant differs".to_owned(),
            false => format!("fingerprints {theirs_raw:016x} and {own_raw:016x}"),
        };
        format!(
            "{} {has} another layout at the caller than at the called node, in \
             {service}.{method}: build both from the same types ({detail})",
            list(parts)
        )
    } else if is_strict && own.layouts().unknown_to(theirs.layouts()).next().is_some() {
        format!(
            "the caller did not send the layout of {} of {service}.{method}, and the service is \
             strict: declare the caller's types with `#[message]`",
            list(own.layouts().unknown_to(theirs.layouts()))
        )
    } else {
        return Ok(());
    };
    Err(Status::new(Code::SchemaMismatch, text))
}

/// Logs the parts of `call` that run unchecked, because the caller has sent no layout for them.
pub(crate) fn log_unchecked(call: MethodName<'_>, own: Fingerprint) {
    let MethodName { service, method, fingerprint } = call;
    let parts = list(own.layouts().unknown_to(fingerprint.layouts()));
    if !parts.is_empty() {
        tracing::debug!(
            target: "chinwag::call",
            service, method, parts, "a caller sends no layouts, so its messages are unchecked"
        );
    }
}

fn list(parts: impl IntoIterator<Item = CallPart>) -> String {
    parts.into_iter().map(|part| format!("the {part}")).collect::<Vec<_>>().join(" and ")
}
