//! Parses a bank ledger from CSV: `date,transaction,account,amount_cents,balance_cents`.
//!
//! To accept exports of different spreadsheets, columns are matched by name in any order, and extra columns and empty
//! rows are ignored. The separator may be a comma, semicolon or tab. A number that is not written in digits is an
//! error.

use std::collections::BTreeMap;
use std::io::{self, Read};

use thiserror::Error;
use waltz_core::text::{self, TextError};

use crate::account::AccountId;
use crate::operation::Operation;

const COLUMNS: [&str; 5] = ["date", "transaction", "account", "amount_cents", "balance_cents"];

/// One row of a ledger.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// Its line in the file, from 1.
    pub line: u64,
    /// The day, `YYYY-MM-DD`.
    pub date: String,
    /// The bank's number of the transaction; unique in the file.
    pub transaction: u64,
    /// Whose.
    pub account: AccountId,
    /// What came, or left when negative.
    pub amount_cents: i64,
    /// The account's balance after it, as the bank says.
    pub balance_cents: i64,
}

impl Row {
    /// What to append for it.
    pub fn operation(&self) -> Operation {
        Operation::Entry {
            number: self.transaction,
            account: self.account,
            cents: self.amount_cents,
        }
    }
}

/// All rows of a file, in its order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ledger {
    /// The rows.
    pub rows: Vec<Row>,
}

/// Why a file is not a ledger.
#[derive(Debug, Error)]
pub enum LedgerError {
    /// It can't be read.
    #[error("it could not be read: {0}")]
    Read(io::Error),
    /// It is no text.
    #[error(transparent)]
    Text(TextError),
    /// There is nothing in it.
    #[error("it is empty; the first line must name the columns {}", COLUMNS.join(","))]
    Empty,
    /// The first line names other columns.
    #[error("line {line}: expected the columns {}, found {found}", COLUMNS.join(","))]
    Columns {
        /// The line, from 1.
        line: u64,
        /// What it names.
        found: String,
    },
    /// A row has too many or too few fields, or is not CSV at all.
    #[error("line {line}: {reason}")]
    Shape {
        /// The line, from 1.
        line: u64,
        /// What is wrong.
        reason: String,
    },
    /// A field can't be read.
    #[error("line {line}: {column} is {value:?}; expected {expected}")]
    Field {
        /// The line, from 1.
        line: u64,
        /// The field's column.
        column: &'static str,
        /// What is there.
        value: String,
        /// What should be.
        expected: &'static str,
    },
    /// Two rows have the same transaction number.
    #[error("line {line}: transaction {transaction} was already on line {first}")]
    Repeated {
        /// The line, from 1.
        line: u64,
        /// The number.
        transaction: u64,
        /// The line that had it first.
        first: u64,
    },
}

impl Ledger {
    /// Reads a whole ledger.
    ///
    /// # Errors
    /// The first broken line.
    pub fn read(mut input: impl Read) -> Result<Self, LedgerError> {
        let mut bytes = Vec::new();
        input.read_to_end(&mut bytes).map_err(LedgerError::Read)?;
        let text = text::decode_around(&bytes).map_err(LedgerError::Text)? + "\n";
        let mut table = Table::of(&text)?;
        let mut rows = Vec::new();
        let mut lines = BTreeMap::new();
        while let Some((line, fields)) = table.next_row()? {
            let row = parse_row(line, fields)?;
            if let Some(first) = lines.insert(row.transaction, line) {
                let transaction = row.transaction;
                return Err(LedgerError::Repeated { line, transaction, first });
            }
            rows.push(row);
        }
        Ok(Self { rows })
    }

    /// The rows of each account, in order.
    pub fn by_account(&self) -> BTreeMap<AccountId, Vec<&Row>> {
        let mut accounts = BTreeMap::<_, Vec<_>>::new();
        for row in &self.rows {
            accounts.entry(row.account).or_default().push(row);
        }
        accounts
    }
}

/// The fields of a row, in the order of [`COLUMNS`].
type Fields<'a> = [&'a str; COLUMNS.len()];

/// A text with rows below a line that names the columns. Its last line has an end.
struct Table<'a> {
    reader: csv::Reader<&'a [u8]>,
    record: csv::StringRecord,
    /// How many lines stand above what is read.
    above: u64,
    /// How many columns there are, and which of them are ours.
    width: usize,
    places: [usize; COLUMNS.len()],
}

impl<'a> Table<'a> {
    fn of(text: &'a str) -> Result<Self, LedgerError> {
        let mut above = 0;
        let mut rest = text;
        // Spreadsheets may name the separator above the table.
        let separator = text.split('\n').next().and_then(|line| line.trim().strip_prefix("sep="));
        if separator.is_some() {
            above = 1;
            rest = text.split_once('\n').map_or("", |(_, rest)| rest);
        }
        let header = rest.lines().find(|line| !line.trim().is_empty()).ok_or(LedgerError::Empty)?;
        let count = |separator: &u8| header.bytes().filter(|byte| byte == separator).count();
        let separator = b",;\t".iter().copied().max_by_key(count).unwrap_or(b',');
        let reader = csv::ReaderBuilder::new()
            .delimiter(separator)
            .has_headers(false)
            .flexible(true)
            .trim(csv::Trim::All)
            .from_reader(rest.as_bytes());
        let record = csv::StringRecord::new();
        let width = 0;
        let places = [0; COLUMNS.len()];
        let mut table = Self { reader, record, above, width, places };
        let line = table.next_record()?.ok_or(LedgerError::Empty)?;
        let names: Vec<_> = table.record.iter().map(column_name).collect();
        for (place, column) in table.places.iter_mut().zip(COLUMNS) {
            let mut named = (0..names.len()).filter(|at| names[*at] == column);
            *place = match (named.next(), named.next()) {
                (Some(at), None) => at,
                _ => {
                    let found = table.record.iter().collect::<Vec<_>>().join(",");
                    return Err(LedgerError::Columns { line, found });
                }
            };
        }
        table.width = names.len();
        Ok(table)
    }

    /// The next row that is not empty, with its line.
    fn next_row(&mut self) -> Result<Option<(u64, Fields<'_>)>, LedgerError> {
        let Some(line) = self.next_record()? else { return Ok(None) };
        let is_blank = |at: usize| self.record.get(at).is_none_or(str::is_empty);
        let count = self.record.len();
        if count < self.width || !(self.width..count).all(is_blank) {
            let reason = format!("{count} fields; expected {}", self.width);
            return Err(LedgerError::Shape { line, reason });
        }
        Ok(Some((line, self.places.map(|at| &self.record[at]))))
    }

    /// Reads the next record that says anything; returns its line.
    fn next_record(&mut self) -> Result<Option<u64>, LedgerError> {
        loop {
            let read = self.reader.read_record(&mut self.record).map_err(|error| {
                let line = error.position().map_or(0, csv::Position::line) + self.above;
                LedgerError::Shape { line, reason: error.to_string() }
            });
            if !read? {
                return Ok(None);
            }
            if self.record.iter().any(|field| !field.is_empty()) {
                // It stands where the next one begins less one line: empty lines above a record
                // count as its own.
                return Ok(Some(self.reader.position().line() - 1 + self.above));
            }
        }
    }
}

/// A column's name as it is, whatever a spreadsheet made of it.
fn column_name(field: &str) -> String {
    field.to_lowercase().replace([' ', '-'], "_")
}

fn parse_row(line: u64, fields: Fields<'_>) -> Result<Row, LedgerError> {
    let date = fields[0].to_owned();
    if !is_date(&date) {
        let column = COLUMNS[0];
        let expected = "a date like 1993-01-31";
        return Err(LedgerError::Field { line, column, value: date, expected });
    }
    Ok(Row {
        line,
        date,
        transaction: parse(line, fields, 1, "a number in digits")?,
        account: AccountId(parse(line, fields, 2, "a number in digits")?),
        amount_cents: parse(line, fields, 3, "whole cents")?,
        balance_cents: parse(line, fields, 4, "whole cents")?,
    })
}

fn parse<T: std::str::FromStr>(
    line: u64,
    fields: Fields<'_>,
    index: usize,
    expected: &'static str,
) -> Result<T, LedgerError> {
    fields[index].parse().map_err(|_| LedgerError::Field {
        line,
        column: COLUMNS[index],
        value: fields[index].to_owned(),
        expected,
    })
}

/// The length rules out the other forms of ISO 8601 that jiff parses, such as `19930131` or a date with a time.
fn is_date(text: &str) -> bool {
    text.len() == "1993-01-31".len() && text.parse::<jiff::civil::Date>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: &str = "date,transaction,account,amount_cents,balance_cents\n";

    fn read(rows: &str) -> Result<Ledger, String> {
        Ledger::read(format!("{HEADER}{rows}").as_bytes()).map_err(|error| error.to_string())
    }

    #[test]
    fn rows_keep_their_order_within_an_account() {
        let ledger =
            read("1993-01-01,5,1,100,100\n1993-01-02,4,2,50,50\n1993-01-02,9,1,-30,70\n").unwrap();
        let accounts = ledger.by_account();
        let of_one: Vec<_> = accounts[&AccountId(1)].iter().map(|row| row.line).collect();
        assert_eq!(of_one, [2, 4]);
        assert_eq!(
            ledger.rows[2].operation(),
            Operation::Entry { number: 9, account: AccountId(1), cents: -30 }
        );
    }

    #[test]
    fn broken_rows_are_named_by_their_line() {
        for (rows, expected) in [
            ("1993-01-01,1,1,1,1\n1993-01-01,x,1,1,1\n", "line 3: transaction is \"x\""),
            ("1993-01-01,1,1,1,1\n1993-01-02,2,1,1\n", "line 3: 4 fields; expected 5"),
            ("1993-01-01,1,1,1.5,1\n", "line 2: amount_cents is \"1.5\"; expected whole cents"),
            ("1993-13-01,1,1,1,1\n", "line 2: date is \"1993-13-01\""),
            ("1993-02-29,1,1,1,1\n", "line 2: date is \"1993-02-29\""),
            ("19930131,1,1,1,1\n", "line 2: date is \"19930131\""),
            (
                "1993-01-01,1,1,1,1\n1993-01-01,1,2,1,1\n",
                "line 3: transaction 1 was already on line 2",
            ),
        ] {
            let error = read(rows).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }

    #[test]
    fn bytes_that_are_no_text_are_named_by_their_line() {
        let mut bytes = HEADER.as_bytes().to_vec();
        bytes.extend_from_slice(b"1993-01-01,1,1,1,1\n1993-01-01,2,1,\xff,1\n");
        let error = Ledger::read(&bytes[..]).unwrap_err().to_string();
        assert!(error.starts_with("line 3: "), "{error}");
    }

    #[test]
    fn a_table_is_the_same_however_it_was_saved() {
        let clean = "date,transaction,account,amount_cents,balance_cents\n\
            1993-01-01,5,1,100,100\n1993-01-02,9,1,-30,70\n";
        let expected = Ledger::read(clean.as_bytes()).unwrap();
        let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
        let quoted: String =
            clean.lines().map(|line| format!("\"{}\"\r\n", line.replace(',', "\",\""))).collect();
        for bytes in [
            format!("\u{feff}{}", clean.replace('\n', "\r\n")).into_bytes(),
            utf16(&format!("\u{feff}{}", clean.replace(',', "\t"))),
            clean.replace('\n', "\r").into_bytes(),
            clean.trim_end().replace(',', ";").into_bytes(),
            clean.replace(',', ", ").replace("amount_cents", "Amount cents").into_bytes(),
            format!("{}\n \n,,,,\n", clean.to_uppercase()).into_bytes(),
            clean.replace('\n', ",\n").into_bytes(),
            quoted.into_bytes(),
        ] {
            let read = Ledger::read(&bytes[..]);
            assert_eq!(read.unwrap(), expected, "{}", String::from_utf8_lossy(&bytes));
        }
    }

    #[test]
    fn columns_are_found_by_name_and_rows_keep_their_lines() {
        let text = b"sep=;\n\nbalance_cents;Text;date;transaction;account;amount_cents\n\n\
            100;M\xfcller;1993-01-01;5;1;100\n;;\n\n70;\"a;b\";1993-01-02;9;1;-30";
        let rows = Ledger::read(&text[..]).unwrap().rows;
        assert_eq!(rows.iter().map(|row| row.line).collect::<Vec<_>>(), [5, 8]);
        assert_eq!((rows[1].amount_cents, rows[1].balance_cents), (-30, 70));
    }

    #[test]
    fn other_columns_are_refused() {
        let error = |bytes: &[u8]| Ledger::read(bytes).unwrap_err().to_string();
        assert!(error(b"a,b\n1,2\n").starts_with("line 1: expected the columns date,"));
        let twice = HEADER.replace("date", "account");
        assert!(error(twice.as_bytes()).starts_with("line 1: expected the columns date,"));
        assert!(error(b"\xef\xbb\xbf\r\n").starts_with("it is empty"));
        assert!(error(b"PK\x03\x04\0\0").contains("it is not a text file"), "a workbook");
    }
}
