//! `Request`, the name and the fingerprint of a decision on entities, and how the log stores them.
//!
//! The last transaction of the decision writes the name's lock. It has the label `waltz-fingerprint` if the caller has
//! given a fingerprint, and `waltz-answer` if the decision stores its answer, as JSON. The name itself may be personal data, and
//! is not stored. Version 0.2.0 wrote it into the label `waltz-request`, which nothing reads.

use sha2::{Digest, Sha256};
use waltz_entities::{Earlier, Name};

use super::error::EntityError;
use crate::values::context::AppendRequest;
use crate::values::request_name::RequestName;
use crate::values::transaction::Transaction;

const FINGERPRINT: &str = "waltz-fingerprint";
const ANSWER: &str = "waltz-answer";
/// How much of a fingerprint's SHA-256 is stored.
const FINGERPRINT_BYTES: usize = 16;

/// The idempotency key of a [decision on entities](crate::EntityDecision::request). A text converts to a request without a
/// fingerprint.
#[derive(Debug, Clone)]
pub struct Request {
    name: String,
    fingerprint: Option<String>,
    is_strict: bool,
}

impl Request {
    /// Takes a name as [`RequestName::new`] does.
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), fingerprint: None, is_strict: false }
    }

    /// Adds what the request asks for, such as its body. A request that has this name and another fingerprint then fails
    /// with [`EntityError::Reused`](crate::errors::EntityError::Reused). The log stores only a hash, salted with the name.
    #[must_use]
    pub fn fingerprint(self, contents: impl AsRef<[u8]>) -> Self {
        let salted = Sha256::new_with_prefix((self.name.len() as u64).to_le_bytes())
            .chain_update(&self.name);
        let hash = salted.chain_update(contents).finalize();
        Self { fingerprint: Some(hex::encode(&hash[..FINGERPRINT_BYTES])), ..self }
    }

    /// Makes the request a repeat only of an attempt that has the same fingerprint, and not of one without any.
    #[doc(hidden)]
    #[must_use]
    pub fn strict(self) -> Self {
        Self { is_strict: true, ..self }
    }

    /// Refuses the empty name. It usually stands for a missing header, and would make unrelated calls repeat each other.
    pub(super) fn into_name(self) -> Result<Name, EntityError> {
        if self.name.is_empty() {
            return Err(EntityError::Invalid(
                "its request name is empty; give each request its own name".to_owned(),
            ));
        }
        let Self { name, fingerprint, is_strict } = self;
        Ok(Name { lock: RequestName::new(&name).lock, fingerprint, is_strict })
    }
}

impl<T: Into<String>> From<T> for Request {
    fn from(name: T) -> Self {
        Self::new(name)
    }
}

/// Adds a decision's names and its answer to its last transaction.
pub(super) fn naming(
    mut request: AppendRequest,
    names: &[Name],
    answer: Option<String>,
) -> AppendRequest {
    for Name { lock, fingerprint, .. } in names {
        request = request.write_lock(*lock);
        request =
            fingerprint.iter().fold(request, |request, hash| request.label(FINGERPRINT, hash));
    }
    answer.into_iter().fold(request, |request, answer| request.label(ANSWER, answer))
}

/// Reads what a transaction with a request name has stored.
pub(super) fn earlier(transaction: &Transaction) -> Earlier {
    let label = |name| transaction.label(name).map(str::to_owned);
    Earlier { id: transaction.id(), fingerprint: label(FINGERPRINT), answer: label(ANSWER) }
}

#[cfg(test)]
mod tests {
    use waltz_protocol::id::{PartitionId, TransactionId};

    use super::*;

    #[test]
    fn stored_requests_keep_their_format() {
        let named = Request::new("checkout-17").fingerprint("lamp");
        let name = named.into_name().expect("it has a name");
        let answer = Some("[1]".to_owned());
        let request = naming(AppendRequest::new(""), std::slice::from_ref(&name), answer);
        let stored =
            Transaction::new(PartitionId(0), TransactionId(9), request).expect("it is small");
        let labels =
            [("waltz-answer", "[1]"), ("waltz-fingerprint", "13e423e8e50a47af3cf97aa42b289b1a")];
        assert_eq!(Vec::from_iter(stored.labels()), labels);
        assert!(stored.has_lock(RequestName::new("checkout-17").lock));
        assert_eq!(earlier(&stored).fingerprint, name.fingerprint);
    }

    #[test]
    fn an_empty_name_is_refused() {
        assert!(matches!(Request::new("").into_name(), Err(EntityError::Invalid(_))));
    }
}
