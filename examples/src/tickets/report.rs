//! A report on all shows, built from the log on demand while sales continue.

use std::collections::BTreeMap;

use waltz_client::errors::EntityError;
use waltz_client::{Client, Entities, Entity, FeedOptions, Marks, Query};

use super::Order;
use super::show::{Show, ShowChange, Stage};

/// What was sold.
#[derive(Debug, Default)]
pub struct Report {
    /// Tickets that were paid, and not returned.
    pub sold: i64,
    /// Tickets that were returned.
    pub returned: i64,
    /// How often an order got a seat that another one had.
    pub doubles: u64,
    /// Who has each seat of each show.
    seats: BTreeMap<(String, u32), Order>,
}

impl Report {
    /// Reads all that has happened to shows until now.
    ///
    /// # Errors
    /// When the log can't be read.
    pub async fn build(client: &Client) -> Result<Self, EntityError> {
        let shows = FeedOptions::new().query(Query::new().event(Show::KIND)).until_now();
        let mut feed = client.feed_all(Marks::default(), shows);
        let mut report = Self::default();
        while let Some(transaction) = feed.next().await {
            for (show, change) in Entities::<Show>::changes(&transaction?).await? {
                report.count(show, &change);
            }
        }
        Ok(report)
    }

    fn count(&mut self, show: String, change: &ShowChange) {
        match *change {
            ShowChange::Reserved(order, _, seat) => {
                self.doubles += u64::from(self.seats.insert((show, seat), order).is_some());
            }
            ShowChange::Moved(_, Stage::Sold) => self.sold += 1,
            ShowChange::Moved(_, Stage::Returned) => {
                self.sold -= 1;
                self.returned += 1;
            }
            ShowChange::Moved(order, Stage::Released) => {
                self.seats.retain(|(of, _), holder| (of, *holder) != (&show, order));
            }
            ShowChange::Announced(..) | ShowChange::Moved(_, Stage::Reserved) => {}
        }
    }
}
