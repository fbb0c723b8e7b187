//! Compares generated cron expressions with a model of Vixie cron. Spring's syntax is compared with Spring's own class, in
//! `CronSyntaxTest.java`.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use waltz_client::schedules::ScheduleOptions;

const DAY: u64 = 86_400;
/// The 1st of January 2028, a Saturday, in days since 1970.
const NEW_YEAR: u64 = 21_184;
const MONTH_LENGTHS: [u64; 12] = [31, 29, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];

fn time(seconds: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(NEW_YEAR * DAY + seconds)
}

/// The values of a field, which is a list of numbers, ranges and stars, with optional steps.
fn values(field: &str, lowest: u64, highest: u64) -> BTreeSet<u64> {
    let number = |text: &str| text.parse::<u64>().unwrap();
    let of_item = |item: &str| {
        let (range, step) = item.split_once('/').unwrap_or((item, "1"));
        let range = match range.split_once('-') {
            Some((first, last)) => number(first)..=number(last),
            None if range == "*" => lowest..=highest,
            None => number(range)..=number(range),
        };
        range.step_by(number(step) as usize)
    };
    field.split(',').flat_map(of_item).collect()
}

/// The runs of Vixie cron in 2028, in seconds since that year began.
fn vixie_runs([minutes, hours, days, months, weekdays]: [&str; 5]) -> Vec<u64> {
    let needs_both = days.starts_with('*') || weekdays.starts_with('*');
    let days = values(days, 1, 31);
    let months = values(months, 1, 12);
    let weekdays: BTreeSet<_> = values(weekdays, 0, 7).iter().map(|day| day % 7).collect();
    let dates = (1..)
        .zip(MONTH_LENGTHS)
        .flat_map(|(month, length)| (1..=length).map(move |day| (month, day)));
    let mut runs = Vec::new();
    for (index, (month, day)) in (0..).zip(dates) {
        let has_day = days.contains(&day);
        let has_weekday = weekdays.contains(&((index + 6) % 7));
        let is_due = if needs_both { has_day && has_weekday } else { has_day || has_weekday };
        if is_due && months.contains(&month) {
            for hour in values(hours, 0, 23) {
                let start = index * DAY + hour * 3600;
                runs.extend(values(minutes, 0, 59).iter().map(|minute| start + minute * 60));
            }
        }
    }
    runs
}

#[tokio::test]
async fn expressions_mean_what_they_mean_in_vixie_cron() {
    assert_eq!(vixie_runs(["0", "3", "1-7", "*", "*/7"]).len(), 12);
    let days =
        ["*", "*/1", "*/2", "*/10,5", "5,*/10", "*,5", "5,*", "13", "1-7", "1-31", "2-30/9,31"];
    let weekdays =
        ["*", "*/1", "*/2", "*/7", "*/3,1", "1,*/3", "1,*", "0", "7", "1-5", "5-7", "0-7", "1-7/3"];
    let mut minutes = ["0", "*/45", "5,59", "10-50/30"].into_iter().cycle();
    let mut hours = ["3", "*/13", "22-23", "1-20/15", "0"].into_iter().cycle();
    let mut months = ["*", "*/5", "2,12", "2-11/3", "1-3", "*", "6"].into_iter().cycle();
    for day in days {
        for weekday in weekdays {
            let fields = [
                minutes.next().unwrap(),
                hours.next().unwrap(),
                day,
                months.next().unwrap(),
                weekday,
            ];
            let runs = vixie_runs(fields);
            for seconds_field in ["", "0 "] {
                let expression = format!("{seconds_field}{}", fields.join(" "));
                let options = ScheduleOptions::cron("s", &expression);
                let mut after = time(0) - Duration::from_secs(1);
                for run in runs.iter().take(60) {
                    after = options.next_after(after).await.unwrap();
                    assert_eq!(after, time(*run), "{expression}");
                }
            }
        }
    }
}

#[tokio::test]
async fn names_mean_what_they_mean_in_vixie_cron() {
    for (expression, fields) in [
        ("@yearly", ["0", "0", "1", "1", "*"]),
        ("@monthly", ["0", "0", "1", "*", "*"]),
        ("@weekly", ["0", "0", "*", "*", "0"]),
        ("@daily", ["0", "0", "*", "*", "*"]),
        ("@hourly", ["0", "*", "*", "*", "*"]),
        ("0 3 */2 jan-MAR Mon-fri", ["0", "3", "*/2", "1-3", "1-5"]),
        ("0 3 13 * SUN,fri", ["0", "3", "13", "*", "0,5"]),
    ] {
        let options = ScheduleOptions::cron("s", expression);
        let mut after = time(0) - Duration::from_secs(1);
        for run in vixie_runs(fields).into_iter().take(60) {
            after = options.next_after(after).await.unwrap();
            assert_eq!(after, time(run), "{expression}");
        }
    }
}

#[tokio::test]
async fn springs_range_from_sunday_to_sunday_is_one_day() {
    for (weekdays, day) in [("7-7", 8), ("sun-SUN", 8), ("7-7/2", 8), ("FRI,7-7", 6)] {
        let options = ScheduleOptions::spring_cron("s", &format!("0 0 0 * * {weekdays}"));
        assert_eq!(options.next_after(time(DAY)).await, Ok(time(day * DAY)), "{weekdays}");
    }
}
