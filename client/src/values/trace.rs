//! W3C Trace Context, carried from the service that appends a transaction to the services that apply it.

use crate::values::context::{AppendRequest, TransactionBuilder};
use crate::values::transaction::Transaction;

const TRACEPARENT: &str = "traceparent";
const TRACESTATE: &str = "tracestate";

/// The `traceparent` and `tracestate` of a trace. A transaction carries them as labels of these names, in every
/// language.
///
/// ```
/// use waltz_client::{AppendRequest, PartitionId, TraceContext, Transaction, TransactionId};
///
/// let trace = TraceContext::new("00-5f1c0a7e9b3d4c21a8e6f0d2b4c69713-7d2e91c4b0a35f68-01", "");
/// let trace = trace.expect("the header is valid");
/// let request = AppendRequest::new("deposit 25").trace_context(&trace);
///
/// let transaction = Transaction::new(PartitionId(0), TransactionId(0), request)?;
/// assert_eq!(transaction.trace_context(), Some(trace));
/// # Ok::<(), waltz_client::errors::RecordError>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct TraceContext {
    traceparent: String,
    tracestate: String,
}

impl TraceContext {
    /// Takes the values of the two headers; `tracestate` may be empty. Returns `None` if `traceparent` is not valid,
    /// in which case a service starts a new trace.
    pub fn new(traceparent: &str, tracestate: &str) -> Option<Self> {
        is_valid(traceparent).then(|| Self {
            traceparent: traceparent.to_owned(),
            tracestate: tracestate.to_owned(),
        })
    }

    /// The version, trace id, parent span id and flags, as in the header `traceparent`.
    pub fn traceparent(&self) -> &str {
        &self.traceparent
    }

    /// The vendors' entries, as in the header `tracestate`. Empty if there are none.
    pub fn tracestate(&self) -> &str {
        &self.tracestate
    }

    fn labels(&self) -> impl Iterator<Item = (&str, &str)> {
        let labels = [(TRACEPARENT, self.traceparent()), (TRACESTATE, self.tracestate())];
        labels.into_iter().filter(|(_, text)| !text.is_empty())
    }
}

/// Versions after `00` may add fields, version `ff` is reserved, and an id must not be all zeros.
fn is_valid(traceparent: &str) -> bool {
    let mut fields = traceparent.split('-');
    let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    let [Some(version), Some(trace), Some(parent), Some(_flags)] = [2, 32, 16, 2].map(|digits| {
        fields.next().filter(|field| field.len() == digits && field.bytes().all(is_digit))
    }) else {
        return false;
    };
    let has_ids = [trace, parent].iter().all(|id| id.bytes().any(|byte| byte != b'0'));
    has_ids && version != "ff" && (version != "00" || fields.next().is_none())
}

impl AppendRequest {
    /// Carries a trace to the services that apply the record.
    #[must_use]
    pub fn trace_context(self, trace: &TraceContext) -> Self {
        trace.labels().fold(self, |request, (name, text)| request.label(name, text))
    }
}

impl TransactionBuilder {
    /// Carries a trace to the services that apply the transaction.
    pub fn trace_context(&mut self, trace: &TraceContext) -> &mut Self {
        trace.labels().fold(self, |builder, (name, text)| builder.label(name, text))
    }
}

impl Transaction {
    /// The trace in which it was appended, if it carries a valid one.
    pub fn trace_context(&self) -> Option<TraceContext> {
        TraceContext::new(self.label(TRACEPARENT)?, self.label(TRACESTATE).unwrap_or_default())
    }
}
