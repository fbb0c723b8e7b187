//! The dynamically typed arguments and results that pass between a binding and the Rust client, and their validation.

pub(crate) mod call;
pub(crate) mod fault;

use std::any::Any;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use waltz_client::{
    Client, CreationId, LockKind, Mark, Marks, PartitionId, Transaction, TransactionId,
};

use crate::value::call::Call;
use crate::value::fault::Fault;

/// An argument or a result.
#[derive(Default)]
pub enum Value {
    /// `None`, `null`.
    #[default]
    Nothing,
    /// An integer. Booleans are 0 and 1, and unsigned hashes are reinterpreted as signed.
    Number(i64),
    /// A text.
    Text(String),
    /// Bytes.
    Bytes(Bytes),
    /// Several values.
    List(Vec<Value>),
    /// Committed transactions, which each binding wraps in its own class. The client is given to fetch missing data if
    /// the transactions may outlive their feed. The box keeps every other value small.
    Transactions(Vec<Transaction>, Option<Box<Client>>),
    /// An object with methods. It lives until Python or Java releases it.
    Object(Object),
}

/// A reference to a bridge object, held by Python or Java.
pub type Object = Arc<dyn Target>;

/// A bridge object, whose methods are called by name.
pub trait Target: Any + Send + Sync {
    /// Begins a call. It never waits.
    ///
    /// # Errors
    /// When the call has failed already.
    fn call(self: Arc<Self>, name: &str, arguments: Arguments) -> Result<Call, Fault>;
}

/// Makes a [`Value::List`].
macro_rules! list {
    ($($item:expr),* $(,)?) => { $crate::Value::List(vec![$($crate::Value::from($item)),*]) };
}
pub(crate) use list;

macro_rules! values_from {
    ($($from:ty => $convert:expr,)*) => {$(
        impl From<$from> for Value {
            fn from(value: $from) -> Self {
                $convert(value)
            }
        }
    )*};
}

values_from! {
    () => |()| Self::Nothing,
    bool => |truth: bool| Self::Number(truth.into()),
    u32 => |number: u32| Self::Number(number.into()),
    u64 => |bits: u64| Self::Number(bits.cast_signed()),
    &str => |text: &str| Self::Text(text.to_owned()),
    String => Self::Text,
    Bytes => Self::Bytes,
    Vec<Transaction> => |transactions| Self::Transactions(transactions, None),
    Mark => |mark| Self::Number(mark_number(mark)),
    PartitionId => |PartitionId(number)| Self::from(number),
    TransactionId => |TransactionId(number)| Self::from(number),
    CreationId => |log: CreationId| Self::Text(log.to_string()),
    Marks => |marks: Marks| {
        marks.partitions().map(|one| list![one, marks.mark(one), marks.log(one)]).collect()
    },
}

impl<T: Into<Self>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Nothing, Into::into)
    }
}

impl<T: Target + 'static> From<Arc<T>> for Value {
    fn from(object: Arc<T>) -> Self {
        Self::Object(object)
    }
}

impl<T: Into<Self>> FromIterator<T> for Value {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        Self::List(items.into_iter().map(Into::into).collect())
    }
}

/// Converts a mark for the bindings: the id of its last transaction, or -1 if there is none.
pub fn mark_number(mark: Mark) -> i64 {
    mark.count().cast_signed() - 1
}

/// The microseconds since 1970.
pub fn micros(time: SystemTime) -> i64 {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_micros()).unwrap_or(i64::MAX)
}

/// The name of a lock kind in Python and Java.
pub fn lock_kind_name(kind: LockKind) -> &'static str {
    match kind {
        LockKind::Write => "write",
        LockKind::Read => "read",
        LockKind::Append => "append",
    }
}

/// The arguments of a call, which are taken in their order. Those that are left out are [`Value::Nothing`].
/// Applications choose them, so each one is checked: `what` is its name in the error.
pub struct Arguments(std::vec::IntoIter<Value>);

impl From<Vec<Value>> for Arguments {
    fn from(values: Vec<Value>) -> Self {
        Self(values.into_iter())
    }
}

impl Arguments {
    pub(crate) fn value(&mut self) -> Value {
        self.0.next().unwrap_or_default()
    }

    pub(crate) fn optional<T>(
        &mut self,
        take: impl FnOnce(&mut Self) -> Result<T, Fault>,
    ) -> Result<Option<T>, Fault> {
        match self.0.as_slice().first() {
            None | Some(Value::Nothing) => {
                self.value();
                Ok(None)
            }
            Some(_) => take(self).map(Some),
        }
    }

    pub(crate) fn number<T: TryFrom<i64>>(&mut self, what: &str) -> Result<T, Fault> {
        let Value::Number(number) = self.value() else {
            return Err(Fault::invalid(format!("{what} has to be a whole number")));
        };
        T::try_from(number).map_err(|_| Fault::invalid(format!("{what} can't be {number}")))
    }

    /// A flag that is left out is false.
    pub(crate) fn flag(&mut self, what: &str) -> Result<bool, Fault> {
        match self.value() {
            Value::Nothing | Value::Number(0) => Ok(false),
            Value::Number(1) => Ok(true),
            _ => Err(Fault::invalid(format!("{what} has to be true or false"))),
        }
    }

    pub(crate) fn text(&mut self, what: &str) -> Result<String, Fault> {
        match self.value() {
            Value::Text(text) => Ok(text),
            _ => Err(Fault::invalid(format!("{what} has to be a string"))),
        }
    }

    /// Takes bytes, or a string as UTF-8.
    pub(crate) fn bytes(&mut self, what: &str) -> Result<Bytes, Fault> {
        match self.value() {
            Value::Bytes(bytes) => Ok(bytes),
            Value::Text(text) => Ok(text.into()),
            _ => Err(Fault::invalid(format!("{what} has to be bytes or a string"))),
        }
    }

    pub(crate) fn list(&mut self, what: &str) -> Result<Self, Fault> {
        match self.value() {
            Value::List(items) => Ok(items.into()),
            Value::Nothing => Ok(Vec::new().into()),
            _ => Err(Fault::invalid(format!("{what} has to be a list"))),
        }
    }

    /// Takes a list of exactly two items. A further item would be dropped without notice.
    pub(crate) fn pair(&mut self, what: &str) -> Result<Self, Fault> {
        match self.value() {
            Value::List(items) if items.len() == 2 => Ok(items.into()),
            _ => Err(Fault::invalid(format!("{what} has to be a pair"))),
        }
    }

    /// Takes a list, and then all of its items.
    pub(crate) fn each<T>(
        &mut self,
        what: &str,
        mut take: impl FnMut(&mut Self) -> Result<T, Fault>,
    ) -> Result<Vec<T>, Fault> {
        let mut items = self.list(what)?;
        if items.0.len() == 0 {
            return Ok(Vec::new());
        }
        std::iter::from_fn(|| (items.0.len() > 0).then(|| take(&mut items))).collect()
    }

    /// Takes a list of pairs of texts.
    pub(crate) fn pairs(&mut self, what: &str) -> Result<Vec<(String, String)>, Fault> {
        self.each(what, |pairs| {
            let mut pair = pairs.pair(what)?;
            Ok((pair.text(what)?, pair.text(what)?))
        })
    }

    pub(crate) fn object<T: Target>(&mut self, what: &str) -> Result<Arc<T>, Fault> {
        let wrong = || Fault::invalid(format!("{what} was expected"));
        let Value::Object(object) = self.value() else { return Err(wrong()) };
        Arc::<dyn Any + Send + Sync>::downcast(object).map_err(|_| wrong())
    }

    pub(crate) fn partition(&mut self) -> Result<PartitionId, Fault> {
        self.number("a partition").map(PartitionId)
    }

    pub(crate) fn mark(&mut self) -> Result<Mark, Fault> {
        match self.number::<i64>("a mark")? {
            -1 => Ok(Mark::NONE),
            id @ 0.. => Ok(Mark::at(TransactionId(id.cast_unsigned()))),
            other => Err(Fault::invalid(format!("a mark is an id or -1, not {other}"))),
        }
    }

    pub(crate) fn log(&mut self) -> Result<Option<CreationId>, Fault> {
        self.optional(|arguments| {
            let text = arguments.text("the id of a log")?;
            let log = u64::from_str_radix(&text, 16).map(CreationId);
            log.map_err(|_| Fault::invalid(format!("{text:?} is not the id of a log")))
        })
    }

    /// Takes microseconds.
    pub(crate) fn duration(&mut self, what: &str) -> Result<Duration, Fault> {
        self.number(what).map(Duration::from_micros)
    }
}
