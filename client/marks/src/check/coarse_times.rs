//! The pass of the Replay check that finds dates and whole seconds from the clock. [`clock`] explains the method.

use std::time::Duration;

use super::choice::has_same_key;
use super::clock::{self, Reach, Resolution};
use super::replay::{CLOCK, Replay, not_in_log};
use super::sandbox::Stop;
use crate::operation::Step;
use crate::rows::{Contents, Row, Table};

/// After this wait, a clock that shows whole seconds gives another value.
const CLOCK_TICK: Duration = Duration::from_secs(1);
/// How the vault's ciphertexts begin. A date in one of them can't be shifted.
const CIPHERTEXTS: [&str; 2] = ["waltz1.", "waltz2."];

const FROM_TODAY: &str = "`apply` or a column's default computes it from today's date. Take the date in the \
    decision, and put it in the event. If it is a constant, add the column to `ignore`.";

/// A cell that may come from the clock.
struct Suspect<'a> {
    table: &'a Table,
    row: &'a Row,
    column: usize,
    text: &'a str,
    resolution: Resolution,
}

impl Suspect<'_> {
    /// Whether the cell has kept its value in a replay with shifted times. Its row may have got another key.
    fn is_unmoved(&self, shifted: &Contents) -> bool {
        let tables = shifted.tables.iter().filter(|(table, _)| table == self.table);
        let mut rows = tables.flat_map(|(_, rows)| rows);
        let has_value = |row: &Row| row[self.column] == self.row[self.column];
        match rows.clone().find(|row| has_same_key(self.table, row, self.row)) {
            Some(row) => has_value(row),
            None => rows.any(has_value),
        }
    }

    fn report(&self, cause: &str) -> String {
        not_in_log((self.table, self.row, self.column), cause)
    }

    fn warning(&self) -> String {
        format!(
            "Replay check: {}.{} has a date that does not come from the log. If `apply` computes it from today's \
             date, a rebuild stores another date: take it in the decision, and put it in the event. If it is a \
             constant, add the column to `ignore`",
            self.table.name, self.table.columns[self.column].name
        )
    }
}

impl<'a, E> Replay<'a, '_, E> {
    /// Waits until a clock would give other whole seconds, if that is needed. Nobody can wait for another date, so
    /// this reports a date near the present that follows neither the log nor a fixture.
    pub(super) async fn check_coarse_times(&mut self) -> Result<Option<String>, Stop<E>> {
        let mut suspects = self.suspects();
        if suspects.is_empty() {
            return Ok(None);
        }
        let mut report = None;
        if let Some(log) = clock::shifted(self.log, Reach::Present(self.now))
            && let Ok(shifted) = self.replay(&log).await?
        {
            suspects.retain(|it| it.is_unmoved(&shifted));
            let with = |resolution| {
                let matching = suspects.iter().filter(move |it| it.resolution == resolution);
                Vec::from_iter(matching.filter(|it| !self.is_in_fixture(it.text)))
            };
            let other_days = [with(Resolution::UsualPeriod), with(Resolution::OtherDay)].concat();
            report = match with(Resolution::Today).first() {
                Some(suspect) => Some(suspect.report(CLOCK)),
                None => self.computed_from_today(&other_days).await?,
            };
        }
        if suspects.iter().any(|it| it.resolution == Resolution::Second) {
            self.sandbox.close().await;
            self.sandbox.session.port.ask(Step::Sleep(CLOCK_TICK)).await;
        }
        Ok(report)
    }

    fn suspects(&self) -> Vec<Suspect<'a>> {
        let mut suspects = Vec::new();
        for (table, rows) in self.expected.tables.iter().filter(|it| self.is_written(&it.0.name)) {
            for row in rows {
                for (column, cell) in row.iter().enumerate() {
                    let Some(text) = cell else { continue };
                    let suspect = |resolution| Suspect { table, row, column, text, resolution };
                    suspects.extend(clock::resolutions(text, self.now).into_iter().map(suspect));
                }
            }
        }
        suspects
    }

    /// Another day than today may also be computed from an old date, such as a birthday, or from a date in a fixture.
    /// It is a mistake only if it stays the same when these are shifted too.
    async fn computed_from_today(
        &mut self,
        suspects: &[&Suspect<'_>],
    ) -> Result<Option<String>, Stop<E>> {
        let has_ciphertext = |data: &[u8]| {
            let text = String::from_utf8_lossy(data);
            CIPHERTEXTS.iter().any(|prefix| text.contains(prefix))
        };
        let mut records = self.log.iter().flat_map(|group| group.applied());
        if suspects.is_empty() || records.any(|record| has_ciphertext(record.data())) {
            return Ok(None);
        }
        let Some(log) = clock::shifted(self.log, Reach::AnyTime) else { return Ok(None) };
        let mut fixtures = self.sandbox.fixtures.clone();
        for insert in fixtures.values_mut() {
            *insert = clock::shifted_text(insert, Reach::AnyTime);
        }
        // Rows that the test has inserted later can't be shifted, so they are left out.
        let has_rows = |table: &Table| {
            self.expected.tables.iter().any(|(it, rows)| it.name == table.name && !rows.is_empty())
        };
        let is_reset = |table: &&Table| {
            self.is_written(&table.name) || fixtures.contains_key(&table.name) || has_rows(table)
        };
        let tables = self.tables.iter().filter(is_reset).cloned().collect();
        let Some(Ok(shifted)) = self.replay_from(tables, fixtures, &log).await? else {
            return Ok(None);
        };
        for suspect in suspects {
            if !suspect.is_unmoved(&shifted) {
                continue;
            }
            if suspect.resolution == Resolution::UsualPeriod {
                return Ok(Some(suspect.report(FROM_TODAY)));
            }
            self.sandbox.warn_once(suspect.warning()).await;
        }
        Ok(None)
    }

    fn is_in_fixture(&self, text: &str) -> bool {
        let others = self.expected.tables.iter().filter(|it| !self.is_written(&it.0.name));
        let cells = others.flat_map(|it| &it.1).flatten().flatten();
        cells.chain(self.sandbox.fixtures.values()).any(|it| it.contains(text))
    }
}
