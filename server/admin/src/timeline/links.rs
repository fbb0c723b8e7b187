//! Adds a transaction to a timeline, and follows its links to other transactions.

use std::time::Duration;

use waltz_client::workers::{Bookkeeping, BookkeepingEntry, DecodedEnvelope, EnvelopePurpose};
use waltz_client::{HistoryOptions, Mark, PartitionId, Transaction, TransactionId};

use super::attempts::Job;
use super::{Entry, NamedKey, Search, Subject};
use crate::contents::ShownContents;
use crate::workers::JobId;

/// A larger atomic group is probably a batch of unrelated transactions.
const LARGEST_GROUP: u64 = 16;
/// A delivery may have an earlier commit time than its message, if their servers' clocks differ.
const CLOCK_SKEW: Duration = Duration::from_secs(5);
const MOST_RELATED: usize = 20;

impl Search<'_> {
    pub(super) async fn visit(&mut self, id: JobId, is_by_group: bool) -> anyhow::Result<()> {
        let Some(transaction) = self.reader.fetch(id).await? else { return Ok(()) };
        let key = if let Subject::Key(key) = self.subject { Some(key) } else { None };
        let data = transaction.bytes().await?;
        let contents = ShownContents::of(&transaction, &data, key.map(NamedKey::name));
        if is_by_group && key.is_some_and(|key| key.excludes(&transaction, &contents)) {
            return Ok(());
        }
        let envelope = DecodedEnvelope::of(&transaction, &self.workers);
        let mut entry = Entry::of_transaction(&transaction, envelope.as_ref());
        match key.filter(|key| key.is_only_read_in(&contents)) {
            Some(key) => {
                entry.text.push_str(&format!(", with no change of {key}"));
                entry.contents.entities = contents.entities;
            }
            None => entry.add_data(&transaction, contents, &mut self.record_bytes),
        }
        if is_by_group && envelope.is_none() {
            entry.text.push_str(", in the same atomic group");
        }
        self.timeline.entries.push(entry);
        transaction.tags().for_each(|tag| self.relate(tag.to_owned()));
        if !is_by_group {
            self.follow_group(&transaction).await?;
        }
        let job = match envelope {
            Some(envelope) => self.follow_envelope(&transaction, &envelope).await?,
            None => self.job_of_event(&transaction).await,
        };
        self.jobs.entry(id.0).or_default().insert(id.1, job);
        Ok(())
    }

    fn relate(&mut self, subject: String) {
        if self.timeline.related.len() < MOST_RELATED {
            self.timeline.related.insert(subject);
        }
    }

    /// Enqueues the other members of a transaction's atomic group, and the job whose result they are.
    pub(super) async fn follow_group(&mut self, member: &Transaction) -> anyhow::Result<()> {
        let (partition, Some(group)) = (member.partition(), member.group()) else { return Ok(()) };
        let head = JobId(partition, *group.start());
        let last = group.end().0;
        let record = self.reader.fetch(head).await?;
        let progress = record.and_then(|record| Bookkeeping::decode(&record).ok()?);
        let steps = progress.iter().flat_map(|progress| &progress.entries);
        let done: Vec<_> = steps
            .filter(|step| matches!(step, BookkeepingEntry::Done { .. }))
            .filter_map(BookkeepingEntry::job)
            .collect();
        // The log does not record which job of a batch has appended which result.
        if done.len() > 1 || last - head.1.0 >= LARGEST_GROUP {
            self.note(format!("transactions {head} to {last} were committed as a batch, and are shown only if they name the subject"));
            return Ok(());
        }
        done.into_iter().for_each(|job| self.enqueue(JobId(partition, job), false));
        for id in head.1.0 + u64::from(progress.is_some())..=last {
            self.enqueue(JobId(partition, TransactionId(id)), true);
        }
        Ok(())
    }

    async fn follow_envelope(
        &mut self,
        transaction: &Transaction,
        envelope: &DecodedEnvelope,
    ) -> anyhow::Result<Job> {
        let partition = transaction.partition();
        let mut job = Job::default();
        let is_job = match envelope.purpose {
            EnvelopePurpose::Timer(deadline) => {
                let after = Mark::at(transaction.id());
                let options = HistoryOptions::new().limit(1);
                let next =
                    self.reader.read(partition, &envelope.timer_query(), after, options).await?;
                let replacement = next.transactions.first().filter(|next| !next.is_bookkeeping());
                job.replaced_by = replacement.map(Transaction::id);
                if let Some(next) = job.replaced_by {
                    self.enqueue(JobId(partition, next), false);
                }
                job.due_after =
                    Some(self.reader.client.mark_before(partition, deadline).await?.max(after));
                replacement.is_none()
            }
            EnvelopePurpose::Cancellation => false,
            EnvelopePurpose::Message(to) => !self.find_delivery(transaction, envelope, to).await?,
            EnvelopePurpose::Delivery(from, message) => {
                self.enqueue(JobId(from, message), false);
                true
            }
        };
        job.awaited.extend(is_job.then(|| envelope.worker.clone()));
        Ok(job)
    }

    /// Enqueues the delivery of a message, and returns whether there is one.
    async fn find_delivery(
        &mut self,
        message: &Transaction,
        envelope: &DecodedEnvelope,
        to: PartitionId,
    ) -> anyhow::Result<bool> {
        let Some(sent) = message.time().filter(|_| to.0 < self.reader.client.partitions()) else {
            return Ok(false);
        };
        let id = JobId(message.partition(), message.id());
        let query = envelope.delivery_query();
        let mut after = self.reader.client.mark_before(to, sent - CLOCK_SKEW).await?;
        let mut count = 0;
        while count <= self.limits.scan {
            let page = self.reader.read(to, &query, after, HistoryOptions::new().partial()).await?;
            let delivery = page.transactions.iter().find(|delivery| {
                let purpose = DecodedEnvelope::of(delivery, &self.workers).map(|it| it.purpose);
                purpose == Some(EnvelopePurpose::Delivery(id.0, id.1))
            });
            if let Some(delivery) = delivery {
                self.enqueue(JobId(to, delivery.id()), false);
                return Ok(true);
            }
            if page.mark >= page.newest {
                break;
            }
            after = page.mark;
            count += page.transactions.len() as u64;
        }
        self.note(format!("no delivery of message {id} was found"));
        Ok(false)
    }

    /// Finds the workers whose current definitions have a transaction's event.
    async fn job_of_event(&mut self, transaction: &Transaction) -> Job {
        let partition = transaction.partition();
        let mut job = Job::default();
        let Some(event) = transaction.event() else { return job };
        if !self.definitions.contains_key(&partition) {
            self.load_definitions(partition).await;
        }
        let mut keys = Vec::new();
        for (worker, status) in &self.definitions[&partition] {
            if status.events.iter().any(|own| own == event) {
                job.awaited.insert(worker.clone());
                let key = status.key_of(transaction).filter(|key| !key.is_empty());
                keys.extend(
                    status.key.as_ref().zip(key).map(|(name, key)| format!("{name}={key}")),
                );
            }
        }
        keys.into_iter().for_each(|key| self.relate(key));
        job
    }

    async fn load_definitions(&mut self, partition: PartitionId) {
        let mut definitions = Vec::new();
        for worker in self.workers.clone() {
            match self.reader.client.worker_status_in(&worker, partition).await {
                Ok(status) => definitions.push((worker, status)),
                Err(error) => self.note(format!("worker {worker} can't be read: {error}")),
            }
        }
        self.definitions.insert(partition, definitions);
    }
}
