//! The registered consumers of a partition: trimming must not overtake them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use waltz_protocol::cluster::{MAX_CONSUMER_NAME, OperatorRefusal, consumer_limit, is_full};
use waltz_protocol::id::{CreationId, Mark};

/// The registered consumers of a partition: what each has applied, by its name.
///
/// A consumer's mark only grows, unless it is set back in so many words. Their number and the length of their names are bounded, because
/// the coordinator keeps them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Consumers(BTreeMap<String, Mark>);

impl Consumers {
    /// What each has applied, ascending by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, Mark)> {
        self.0.iter().map(|(name, mark)| (name.as_str(), *mark))
    }

    /// What one of them has applied.
    pub fn applied(&self, name: &str) -> Option<Mark> {
        self.0.get(name).copied()
    }

    /// A consumer has applied everything up to `mark`; one that is new is registered.
    ///
    /// # Errors
    /// When it is new and its name can't be one, or there are as many as there may be.
    pub fn advance(&mut self, name: &str, mark: Mark) -> Result<(), OperatorRefusal> {
        if let Some(applied) = self.0.get_mut(name) {
            *applied = mark.max(*applied);
            return Ok(());
        }
        self.register(name, mark)
    }

    /// As [`Self::advance`], but says so where that would set the consumer back; which it does if it is
    /// to be set `back_from` where it is.
    ///
    /// # Errors
    /// When it is elsewhere, or can't be registered.
    pub fn set(
        &mut self,
        name: &str,
        mark: Mark,
        back_from: Option<Mark>,
    ) -> Result<(), OperatorRefusal> {
        match self.0.get_mut(name) {
            Some(applied) if mark >= *applied || back_from == Some(*applied) => {
                *applied = mark;
                Ok(())
            }
            Some(applied) => Err(OperatorRefusal::ConsumerAt { applied: *applied, log: None }),
            None => self.register(name, mark),
        }
    }

    fn register(&mut self, name: &str, mark: Mark) -> Result<(), OperatorRefusal> {
        if name.is_empty() || name.len() > MAX_CONSUMER_NAME {
            return Err(OperatorRefusal::ConsumerName { most: MAX_CONSUMER_NAME as u32 });
        }
        if is_full(self.0.keys(), name) {
            return Err(OperatorRefusal::TooManyConsumers { most: consumer_limit(name) as u32 });
        }
        self.0.insert(name.to_owned(), mark);
        Ok(())
    }

    /// Gives a consumer another name. If that name is registered already, its own mark stays.
    pub(crate) fn rename(&mut self, from: &str, to: &str) {
        if let Some(mark) = self.0.remove(from) {
            self.0.entry(to.to_owned()).or_insert(mark);
        }
    }

    /// Nobody waits for this consumer any more.
    ///
    /// # Errors
    /// When there is no such consumer.
    pub fn remove(&mut self, name: &str) -> Result<(), OperatorRefusal> {
        match self.0.remove(name) {
            Some(_) => Ok(()),
            None => Err(OperatorRefusal::UnknownConsumer { name: name.to_owned() }),
        }
    }
}

/// Which log each registered consumer's mark is of, by its name; one that is not there follows the log that it advances
/// in next. It is stored under a key of its own, because postcard can't extend [`Consumers`].
pub type ConsumerLogs = BTreeMap<String, CreationId>;

#[cfg(test)]
mod tests {
    use waltz_protocol::cluster::MAX_CONSUMERS;
    use waltz_protocol::id::TransactionId;

    use super::*;

    fn mark(id: u64) -> Mark {
        TransactionId(id).mark()
    }

    #[test]
    fn none_goes_back() {
        let mut consumers = Consumers::default();
        consumers.advance("search", mark(9)).expect("registered");
        consumers.advance("audit", Mark::NONE).expect("registered");
        consumers.advance("audit", mark(12)).expect("advanced");
        consumers.advance("search", mark(3)).expect("late news");
        assert!(consumers.iter().eq([("audit", mark(12)), ("search", mark(9))]));
        consumers.remove("search").expect("it is there");
        assert!(consumers.iter().eq([("audit", mark(12))]));
        let unknown = OperatorRefusal::UnknownConsumer { name: "search".to_owned() };
        assert_eq!(consumers.remove("search"), Err(unknown));
    }

    #[test]
    fn a_consumer_is_set_back_only_from_where_it_is() {
        let mut consumers = Consumers::default();
        consumers.set("audit", mark(9), None).expect("registered");
        let elsewhere = |applied| Err(OperatorRefusal::ConsumerAt { applied, log: None });
        assert_eq!(consumers.set("audit", mark(3), None), elsewhere(mark(9)));
        assert_eq!(consumers.set("audit", mark(3), Some(mark(8))), elsewhere(mark(9)));
        assert_eq!(consumers.applied("audit"), Some(mark(9)));
        assert_eq!(consumers.set("audit", mark(3), Some(mark(9))), Ok(()));
        assert_eq!(consumers.set("audit", mark(4), Some(mark(9))), Ok(()), "it advances anyway");
        assert_eq!(consumers.applied("audit"), Some(mark(4)));
    }

    #[test]
    fn names_and_numbers_are_bounded() {
        let mut consumers = Consumers::default();
        let name = OperatorRefusal::ConsumerName { most: 64 };
        assert_eq!(consumers.advance("", mark(0)), Err(name.clone()));
        assert_eq!(consumers.advance(&"x".repeat(65), mark(0)), Err(name));
        for number in 0..MAX_CONSUMERS {
            consumers.advance(&number.to_string(), mark(0)).expect("there is room");
        }
        let full = OperatorRefusal::TooManyConsumers { most: 1024 };
        assert_eq!(consumers.advance("one more", mark(0)), Err(full));
        assert_eq!(consumers.advance("7", mark(8)), Ok(()), "registered ones still advance");
    }
}
