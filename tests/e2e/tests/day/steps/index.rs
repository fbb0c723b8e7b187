//! The step that stores an index of locks, and loses some of its files.

use std::fs;
use std::path::PathBuf;

use anyhow::ensure;
use waltz_client::{AppendRequest, Client, LockId, NoDatabase, PartitionId, Query};
use waltz_core::index::TableFile;

use crate::{Day, until};

const PARTITION: PartitionId = PartitionId(0);
/// Together, enough postings for a table.
const TRANSACTIONS: u64 = 1500;
const LOCKS_EACH: u64 = 100;

impl Day {
    pub(super) async fn index(&mut self) -> anyhow::Result<()> {
        let log = self.new_name();
        let before = self.index_files();
        self.make(&log, 1).await?;
        let client =
            until(
                async || Ok(Client::connect(self.site.config(&log), NoDatabase::newest()).await?),
            )
            .await?;
        let request = |n| {
            (n..n + LOCKS_EACH)
                .map(LockId)
                .fold(AppendRequest::new("moved"), AppendRequest::append_lock)
        };
        for append in
            Vec::from_iter((0..TRANSACTIONS).map(|n| client.append(PARTITION, request(n))))
        {
            append.await?;
        }
        let check = async || {
            let history = until(async || {
                Ok(client.history(PARTITION, &Query::new().lock(LockId(700))).await?)
            })
            .await?;
            ensure!(
                history.transactions.len() as u64 == LOCKS_EACH,
                "a history has {} transactions",
                history.transactions.len()
            );
            Ok(())
        };
        check().await?;
        let new_files = |day: &Self| {
            day.index_files().into_iter().filter(|file| !before.contains(file)).collect::<Vec<_>>()
        };
        until(async || {
            ensure!(
                new_files(self).iter().any(|(file, _)| file.number == 0),
                "no node has stored the index"
            );
            Ok(())
        })
        .await?;
        new_files(self)
            .iter()
            .filter(|(file, _)| file.number == 1)
            .try_for_each(|(_, path)| fs::remove_file(path))?;
        self.blackout().await?;
        check().await?;
        client.close().await;
        self.delete(&log).await?;
        until(async || {
            ensure!(
                new_files(self).is_empty(),
                "the index of a deleted log remains: {:?}",
                new_files(self)
            );
            Ok(())
        })
        .await
    }

    fn index_files(&self) -> Vec<(TableFile, PathBuf)> {
        let files =
            self.site.machines.values().flat_map(|machine| machine.journal_files()).flatten();
        files
            .filter_map(|path| Some((TableFile::parse(path.file_name()?.to_str()?)?, path)))
            .collect()
    }
}
