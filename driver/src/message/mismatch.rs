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

    let parts = differing_parts(own, theirs);
    if !parts.is_empty() {
        let theirs_raw = theirs.get();
        let own_raw = own.get();
        let has = if parts.len() == 1 { "has" } else { "have" };
        let detail = match theirs_raw == own_raw {
            true => "a field, an element or a variant differs".to_owned(),
            false => format!("fingerprints {theirs_raw:016x} and {own_raw:016x}"),
        };
        let text = format!(
            "{} {has} another layout at the caller than at the called node, in \
             {service}.{method}: build both from the same types ({detail})",
            list(parts)
        );
        return Err(Status::new(Code::SchemaMismatch, text));
    }

    // A layout that the caller has not sent cannot be compared. Only a strict service refuses that.
    if is_strict && own.layouts().unknown_to(theirs.layouts()).next().is_some() {
        let text = format!(
            "the caller did not send the layout of {} of {service}.{method}, and the service is \
             strict: declare the caller's types with `#[message]`",
            list(own.layouts().unknown_to(theirs.layouts()))
        );
        return Err(Status::new(Code::SchemaMismatch, text));
    }
    Ok(())
}

/// Returns the parts of a call whose types differ. The deep layouts are compared first, because
/// only they tell the chunks apart from the request and the reply.
fn differing_parts(own: Fingerprint, theirs: Fingerprint) -> Vec<CallPart> {
    let mut parts: Vec<CallPart> = own.layouts().differing(theirs.layouts()).collect();
    if !parts.is_empty() {
        return parts;
    }

    // The upper half of a fingerprint stands for the request, the lower half for the reply.
    if theirs.get() >> 32 != own.get() >> 32 {
        parts.push(CallPart::Request);
    }
    if theirs.get() << 32 != own.get() << 32 {
        parts.push(CallPart::Reply);
    }
    parts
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
