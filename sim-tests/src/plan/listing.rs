//! Describes everything that `--set` accepts, for `waltz-sim --list`.

use clap::ValueEnum;
use clap::builder::PossibleValue;

use super::overrides::NUMBERS;
use super::{FaultKind, Scenario};
use crate::restores::Case;
use crate::sick;

/// The width of the column of names.
const NAME_WIDTH: usize = 22;

/// The width of a line.
const LINE_WIDTH: usize = 110;

/// Returns the text that describes all scenarios, settings, faults, sicknesses and cases.
pub fn listing() -> String {
    let scenarios = Scenario::ALL.iter().map(|scenario| row(scenario.name(), scenario.about()));
    let numbers = NUMBERS.iter().map(|number| row(&format!("{}=N", number.name), number.about));
    let faults = FaultKind::ALL.iter().map(|fault| row(fault.name(), fault.about()));
    format!(
        "A seed draws a workload, a cluster and faults. --set changes them, with a list such as\n\
         `--set trials,nodes=3,without=power`.\n\n\
         Scenarios\n{scenarios}\n\
         Settings\n{numbers}\n\
         Faults. `with=kill.50+loss.500` adds faults, and `without=kill+loss` removes them. `skip=kill.2` leaves out\n\
         the third kill. In `with`, the number is the average pause in milliseconds. For loss, duplication,\n\
         forgetting and drift it is in parts per million, and for delay in microseconds.\n{faults}\n\
         Sicknesses. `sickness=NAME` chooses the lasting fault of sick-minority or sick-everywhere.\n{sicknesses}\n\
         Cases. `case=NAME` goes straight to one rare situation.\n{cases}",
        scenarios = String::from_iter(scenarios),
        numbers = String::from_iter(numbers),
        faults = String::from_iter(faults),
        sicknesses = rows_of::<sick::Fault>(),
        cases = rows_of::<Case>(),
    )
}

/// Describes each variant of an enum by its doc comment.
fn rows_of<T: ValueEnum>() -> String {
    let values = T::value_variants().iter().filter_map(T::to_possible_value);
    let describe = |value: PossibleValue| {
        // clap removes the final period of a comment.
        let about = value.get_help().map(|help| format!("{help}."));
        row(value.get_name(), &about.unwrap_or_default())
    };
    values.map(describe).collect()
}

/// Formats a name and its description, which wraps within its column.
fn row(name: &str, about: &str) -> String {
    let mut text = String::new();
    let mut line = format!("  {name:NAME_WIDTH$}");
    for word in about.split_whitespace() {
        if line.len() + 1 + word.len() > LINE_WIDTH {
            text += &format!("{line}\n");
            line = " ".repeat(2 + NAME_WIDTH);
        }
        line += &format!(" {word}");
    }
    format!("{text}{line}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_is_listed_with_a_description() {
        let listing = listing();
        let rows: Vec<_> = listing.lines().filter_map(|line| line.strip_prefix("  ")).collect();
        for name in ["rebuilds", "nodes=N", "one-way", "hung-disk", "rival-rename"] {
            assert!(rows.iter().any(|row| row.starts_with(name)), "{name} is missing");
        }
        for row in rows {
            assert!(!row[NAME_WIDTH..].trim().is_empty(), "{row:?} needs a doc comment");
        }
    }
}
