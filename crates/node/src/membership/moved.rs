//! The members that a node has found at new addresses. The list is signed, because it is also fetched from old addresses, which may belong
//! to anybody now.

use protocol::{ClusterId, Member};
use serde::{Deserialize, Serialize};
use transport::ClusterKey;

use super::MemberInfo;

/// Such a list.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MovedMembers {
    members: Vec<MemberInfo>,
    /// `None` in a cluster without a key.
    proof: Option<String>,
}

impl MovedMembers {
    /// Returns `None` if no member has moved.
    #[must_use]
    pub fn new(members: &[Member], cluster: ClusterId, key: Option<&ClusterKey>) -> Option<Self> {
        if members.is_empty() {
            return None;
        }
        let members: Vec<MemberInfo> = members.iter().map(MemberInfo::from).collect();
        let proof = key.and_then(|key| key.sign(&signed_bytes(&members, cluster)?));
        Some(Self { members, proof })
    }

    /// Returns the members, unless the list comes from a node without this cluster's key.
    pub(super) fn verified(self, cluster: ClusterId, key: Option<&ClusterKey>) -> Option<Vec<Member>> {
        if let Some(key) = key
            && !key.verify(&signed_bytes(&self.members, cluster)?, &self.proof?)
        {
            return None;
        }
        Some(self.members.iter().filter_map(MemberInfo::member).collect())
    }
}

fn signed_bytes(members: &[MemberInfo], cluster: ClusterId) -> Option<Vec<u8>> {
    serde_json::to_vec(&("moved", cluster.to_string(), members)).ok()
}

#[cfg(test)]
mod tests {
    use protocol::{Boot, NodeId};

    use super::*;

    #[test]
    fn a_list_is_believed_only_with_the_proof_of_its_cluster() {
        let (name, http, link, broker) = Default::default();
        let members = [Member { id: NodeId(7), number: 0, boot: Boot(2), name, http, link, broker }];
        let [key, other] = [(); 2].map(|()| ClusterKey::generate().unwrap());
        let list = |cluster, key| MovedMembers::new(&members, ClusterId(cluster), key).unwrap();
        assert_eq!(list(1, Some(&key)).verified(ClusterId(1), Some(&key)), Some(members.to_vec()));
        let mut altered = list(1, Some(&key));
        altered.members[0].link = "elsewhere:9991".into();
        for wrong in [altered, list(1, None), list(1, Some(&other)), list(2, Some(&key))] {
            assert_eq!(wrong.verified(ClusterId(1), Some(&key)), None);
        }
    }
}
