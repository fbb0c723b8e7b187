//! The bounds on the parts of a request. `openapi.json` states them, and a test checks it against a running node.

/// The longest path and query together, in bytes. The HTTP library answers 414 to a longer one. This is also the
/// bound of free text in a query: locks, events, labels and searched text.
pub(super) const ADDRESS_BYTES: usize = 65_534;
/// The longest mark, number, time or keyword, in bytes.
pub(super) const WORD_BYTES: usize = 64;
/// The longest name of a request, in bytes.
pub(super) const REQUEST_NAME_BYTES: usize = 200;
/// The longest `Idempotency-Key`, in bytes.
pub(super) const IDEMPOTENCY_KEY_BYTES: usize = 255;
/// The longest list of partitions or of their marks, in bytes.
pub(super) const MARK_LIST_BYTES: usize = 4096;
/// How often a parameter may be repeated. No address has space for more distinct values.
pub(super) const REPEATS: usize = 8192;
/// The most transactions of one request.
pub(super) const TRANSACTIONS: usize = 1000;
/// The most entities of one decision.
pub(super) const ENTITIES: usize = 100;
/// The most changes that one request appends to one entity.
pub(super) const CHANGES: usize = 1000;
/// The most changes of a repair. It replaces a whole transaction, which may hold many decisions.
pub(super) const REPLACEMENTS: usize = 65_536;
/// The longest reason for a repair, in bytes.
pub(super) const REASON_BYTES: usize = 4096;
/// The longest body of an operation, in bytes. It is enough to list every partition of a cluster.
pub(super) const OPERATION_BYTES: usize = 64 << 10;

/// The longest body that appends, in bytes, on a node whose records have up to `record` bytes.
pub(super) fn append_bytes(record: u32) -> usize {
    // JSON writes some bytes with two letters, and base64 three with four.
    2 * record as usize + (64 << 10)
}
