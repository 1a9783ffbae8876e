//! [`Identity`]: the id and optional name of a new node.

use std::io;

use chinwag_core::id::NodeId;

use crate::node::simulated;

/// The id of a new node, and its optional human-readable name.
///
/// It converts from a number, a [`NodeId`], or a name. For a name, the id is [`NodeId::from_name`],
/// and the name is published in the member's metadata ([`Member::name`](crate::Member::name)).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub(crate) id: NodeId,
    pub(crate) name: Option<String>,
}

impl Identity {
    /// Names a node after its host. In Kubernetes that is the name of the pod, unless the pod uses
    /// the host's network. Two nodes on one host need other names. In the simulator's
    /// `World::processes`, host 3 has the name `node3`.
    ///
    /// ```
    /// use chinwag::Identity;
    /// use chinwag::tokio::Node;
    ///
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let builder = Node::builder(Identity::of_host()?, "0.0.0.0:7000".parse()?);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The host name cannot be read, is empty, or is a placeholder such as `localhost`.
    pub fn of_host() -> io::Result<Self> {
        if let Some(process) = simulated::current() {
            return Ok(process.host_name().into());
        }
        Self::of_host_name(&hostname::get()?.to_string_lossy())
    }

    fn of_host_name(name: &str) -> io::Result<Self> {
        let first_label = name.split('.').next().unwrap_or_default().to_ascii_lowercase();
        if matches!(&*first_label, "" | "localhost" | "(none)") {
            let why = format!("many hosts have the name {name:?}: give this node a name or an id");
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        Ok(name.into())
    }
}

impl From<NodeId> for Identity {
    fn from(id: NodeId) -> Self {
        Self { id, name: None }
    }
}

impl From<u64> for Identity {
    fn from(id: u64) -> Self {
        NodeId::new(id).into()
    }
}

impl From<&str> for Identity {
    fn from(name: &str) -> Self {
        name.to_owned().into()
    }
}

impl From<String> for Identity {
    fn from(name: String) -> Self {
        Self { id: NodeId::from_name(&name), name: Some(name) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_name_identifies_a_node_unless_every_host_may_have_it() {
        let pod = "checkout-service-7d9f8b6c4-x2k9q";
        assert_eq!(Identity::of_host_name(pod).expect("a name"), Identity::from(pod));
        for name in ["", "localhost", "LOCALHOST.localdomain", "(none)"] {
            assert!(Identity::of_host_name(name).is_err(), "{name}");
        }
    }
}
