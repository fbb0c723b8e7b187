//! Appends one record under a lock and reads the log back. It needs a node: `waltz serve`.
#![expect(clippy::print_stdout, reason = "showing the log is what it is for")]

use waltz_client::prelude::*;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let config = ClientConfig::new(["127.0.0.1:7400"]);
    let client = Client::connect(config, NoDatabase::newest()).await?;

    let partition = PartitionId(0);
    let account = PartitionLocalLock::new("account", 7);
    let seen = client.history(partition, &Query::new().lock(account)).await?;
    let deposit = AppendRequest::new("deposit 25").write_lock(account).at(seen.newest);
    let id = client.append(partition, deposit).await?;
    println!("committed as transaction {id}");

    let mut feed = client.feed_with(partition, Mark::NONE, FeedOptions::new().until_now());
    while let Some(transaction) = feed.next().await {
        let transaction = transaction?;
        println!("{} {:?}", transaction.id(), transaction.bytes().await?);
    }
    Ok(())
}
