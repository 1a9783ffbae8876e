//! The write to a majority of `docs/membership.md`.

use chinwag::{Node, Status, View, message, service};

#[message(name = "record")]
pub(crate) struct Record {
    line: String,
}

pub(crate) struct Journal;

#[service(name = "journal")]
impl Journal {
    async fn record(&self, _record: View<Record>) {
        // Save the line.
    }
}

pub(crate) async fn record(node: &Node, line: String) -> Result<(), Status> {
    let view = node.members();
    let everyone = view.all().map(|member| member.id); // this node too
    let majority = view.live() / 2 + 1;
    node.fan_out::<Journal>(everyone).keep_rest().first(majority, &Record { line }).await?;
    Ok(())
}
