//! The application's import, which releases have from 0.1.3 on.

use waltz_client::import::{ImportOptions, ImportProgress, ImportRow};
use waltz_client::{AppendRequest, Client, PartitionId};

pub(crate) const CUSTOMERS: &str = "customers";

/// Runs the import over the first rows of its source.
pub(crate) async fn import_customers(client: &Client, count: u32) -> ImportProgress {
    let rows = (0..count).map(|number| {
        let request = AppendRequest::new(format!("customer {number}")).event("registered");
        ImportRow::new(number.to_string(), PartitionId(number % 2), request)
    });
    let mut import = client.import(ImportOptions::new(CUSTOMERS)).await.unwrap();
    import.add(rows).await.unwrap();
    import.finish().await.unwrap()
}
