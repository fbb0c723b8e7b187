//! The example scenarios of "dynamic consistency boundaries" (dcb.events), each over the Rust client and over HTTP.
//! A decision reads the events that it depends on, and appends on condition that no such event came since.

use serde_json::{Value, json};
use tokio::runtime::Runtime;
use waltz_client::errors::AppendError;
use waltz_client::{
    Alternative, AppendRequest, Client, ClientConfig, LockId, Mark, NoDatabase, PartitionId, Query,
};

use crate::http::asking::{get, post};
use crate::support::Node;

/// Alternatives: any of some events, with all of some locks.
type Boundary<'a> = &'a [(&'a [&'a str], &'a [&'a str])];

#[derive(Debug, Clone)]
struct Event {
    name: String,
    /// As they are written. The log tells only their hashes, so what was read has none.
    locks: Vec<String>,
    data: Value,
}

fn event(name: &str, locks: &[&str], data: Value) -> Event {
    Event { name: name.to_owned(), locks: locks.iter().map(|lock| (*lock).into()).collect(), data }
}

/// One of the two ways to the log, each with a partition of its own.
enum Store<'a> {
    Rust(&'a Runtime, &'a Client),
    Http(&'a str),
}

fn lock(text: &str) -> LockId {
    text.parse().expect("it is a lock")
}

fn as_query(boundary: Boundary<'_>) -> Query {
    let alternative = |(events, locks): &(&[&str], &[&str])| Alternative {
        events: events.iter().map(|name| (*name).to_owned()).collect(),
        locks: locks.iter().map(|text| lock(text)).collect(),
    };
    boundary.iter().map(alternative).collect()
}

fn as_json(boundary: Boundary<'_>) -> Value {
    boundary.iter().map(|(events, locks)| json!({"events": events, "locks": locks})).collect()
}

/// The mark of what was read, in the form of each store.
#[derive(Clone)]
enum Seen {
    Mark(Mark),
    Text(Value),
}

impl Store<'_> {
    fn read(&self, boundary: Boundary<'_>) -> (Vec<Event>, Seen) {
        let read =
            |name: &str, data: &[u8]| event(name, &[], serde_json::from_slice(data).unwrap());
        match self {
            Self::Rust(runtime, client) => runtime.block_on(async {
                let history = client.history(PartitionId(0), &as_query(boundary)).await.unwrap();
                let mut events = Vec::new();
                for one in &history.transactions {
                    events.push(read(one.event().unwrap(), &one.bytes().await.unwrap()));
                }
                (events, Seen::Mark(history.mark))
            }),
            Self::Http(address) => {
                let query = as_json(boundary).to_string();
                let query = percent_encoding::utf8_percent_encode(
                    &query,
                    percent_encoding::NON_ALPHANUMERIC,
                );
                let path = format!("/v1/partitions/1/transactions?query={query}");
                let page = get(address, &path).of_status(200);
                assert_eq!(page["mark"], page["newest"], "that is all");
                let events = page["transactions"].as_array().unwrap().iter().map(|one| {
                    read(one["event"].as_str().unwrap(), one["data"].as_str().unwrap().as_bytes())
                });
                (events.collect(), Seen::Text(page["mark"].clone()))
            }
        }
    }

    /// Whether it is appended. Its locks check nothing: only the boundary does.
    fn append(&self, event: &Event, boundary: Boundary<'_>, seen: &Seen) -> bool {
        let Event { name, locks, data } = event;
        match (self, seen) {
            (Self::Rust(runtime, client), Seen::Mark(mark)) => {
                let request = AppendRequest::new(data.to_string()).event(name);
                let request = locks.iter().fold(request, |all, text| all.append_lock(lock(text)));
                let query = as_query(boundary);
                match runtime.block_on(client.append_unless(PartitionId(0), request, &query, *mark))
                {
                    Err(AppendError::Conflict { exact: true, .. }) => false,
                    appended => appended.map(|_| true).unwrap(),
                }
            }
            (Self::Http(address), Seen::Text(at)) => {
                let unless = as_json(boundary);
                let data = data.to_string();
                let all = json!({"event": name, "append": locks, "data": data, "at": at, "unless": unless});
                let answer = post(address, 1, &all);
                match answer.status {
                    409 => answer.json()["conflict"]["exact"] != true,
                    _ => answer.of_status(201)["id"].is_u64(),
                }
            }
            _ => unreachable!("a store gets its own marks"),
        }
    }

    /// Decides until nothing has come in between; returns the event's data.
    fn decide(
        &self,
        boundary: Boundary<'_>,
        decide: impl Fn(&[Event]) -> Result<Event, &'static str>,
    ) -> Result<Value, &'static str> {
        loop {
            let (events, seen) = self.read(boundary);
            let event = decide(&events)?;
            if self.append(&event, boundary, &seen) {
                return Ok(event.data);
            }
        }
    }

    /// Appends an event that depends on nothing.
    fn note(&self, event: &Event) {
        self.decide(&[(&["never"], &[])], |_| Ok(event.clone())).unwrap();
    }
}

fn over_both(scenario: impl Fn(&Store<'_>)) {
    let data = tempfile::tempdir().unwrap();
    let node = Node::start(data.path(), &["--http=0", "--partitions=2"]);
    let runtime = Runtime::new().unwrap();
    let connecting =
        Client::connect(ClientConfig::new([node.address.clone()]), NoDatabase::newest());
    let client = runtime.block_on(connecting).unwrap();
    scenario(&Store::Rust(&runtime, &client));
    scenario(&Store::Http(node.http.as_deref().unwrap()));
}

/// What so many callers get who all try at once, as far as they succeed.
fn race(callers: usize, call: impl Fn(usize) -> Result<Value, &'static str> + Sync) -> Vec<Value> {
    std::thread::scope(|scope| {
        let call = &call;
        let all: Vec<_> = (0..callers).map(|caller| scope.spawn(move || call(caller))).collect();
        all.into_iter().filter_map(|caller| caller.join().unwrap().ok()).collect()
    })
}

#[test]
fn a_course_has_its_capacity_and_a_student_three_courses() {
    over_both(|store| {
        let subscribe = |student: usize, course: usize| {
            let of_student = format!("student:{student}");
            let of_course = format!("course:{course}");
            let boundary: Boundary<'_> = &[
                (&["defined", "resized", "subscribed"], &[&of_course]),
                (&["subscribed"], &[&of_student]),
            ];
            store.decide(boundary, |events| {
                let capacity = events.iter().rev().find_map(|one| one.data["capacity"].as_u64());
                let with =
                    |field, number| events.iter().filter(move |one| one.data[field] == number);
                let capacity = capacity.ok_or("no such course")? as usize;
                if with("student", student).any(|one| one.data["course"] == course) {
                    Err("subscribed before")
                } else if with("course", course).count() >= capacity {
                    Err("full")
                } else if with("student", student).count() >= 3 {
                    Err("too many courses")
                } else {
                    let data = json!({"student": student, "course": course});
                    Ok(event("subscribed", &[&of_student, &of_course], data))
                }
            })
        };
        assert_eq!(subscribe(0, 0), Err("no such course"));
        for course in 0..7 {
            store.note(&event("defined", &[&format!("course:{course}")], json!({"capacity": 2})));
        }
        assert_eq!(race(8, |student| subscribe(student, 0)).len(), 2);
        store.note(&event("resized", &["course:0"], json!({"capacity": 3})));
        assert_eq!(race(4, |_| subscribe(9, 0)).len(), 1);
        assert_eq!((subscribe(9, 0), subscribe(10, 0)), (Err("subscribed before"), Err("full")));
        assert_eq!(race(6, |course| subscribe(20, 1 + course)).len(), 3);
    });
}

#[test]
fn a_user_name_has_one_owner_and_is_free_again_after_it() {
    over_both(|store| {
        let register = |name: &str| {
            let lock = format!("name={name}");
            store.decide(&[(&["registered", "renamed", "closed"], &[&lock])], |events| match events
                .last()
                .is_some_and(|last| last.data["takes"] == name)
            {
                true => Err("taken"),
                false => Ok(event("registered", &[&lock], json!({"takes": name}))),
            })
        };
        assert_eq!(race(8, |_| register("ada")).len(), 1);
        store.note(&event("renamed", &["name=ada", "name=lovelace"], json!({"takes": "lovelace"})));
        assert_eq!((register("ada").is_ok(), register("lovelace")), (true, Err("taken")));
        store.note(&event("closed", &["name=lovelace"], json!({})));
        assert_eq!(race(8, |_| register("lovelace")).len(), 1);
    });
}

#[test]
fn invoice_numbers_have_no_gap_and_no_double() {
    over_both(|store| {
        let bill = |_| {
            store.note(&event("reminded", &[], json!({"number": 99})));
            store.decide(&[(&["billed"], &[])], |events| {
                let last = events.last().map_or(0, |last| last.data["number"].as_u64().unwrap());
                Ok(event("billed", &[], json!({"number": last + 1})))
            })
        };
        let mut numbers: Vec<_> = race(12, bill).iter().map(|one| one["number"].as_u64()).collect();
        numbers.sort_unstable();
        assert!(numbers.into_iter().eq((1..=12).map(Some)));
    });
}

#[test]
fn an_opt_in_token_confirms_its_own_address_once_and_in_time() {
    over_both(|store| {
        let confirm = |address: &str, token: &str, minute: u64| {
            let address = format!("mail={address}");
            let token = format!("token={token}");
            store.decide(&[(&["begun", "confirmed"], &[&address, &token])], |events| match events {
                [] => Err("unknown"),
                [begun] if minute > begun.data["minute"].as_u64().unwrap() + 60 => Err("too late"),
                [_] => Ok(event("confirmed", &[&address, &token], json!({}))),
                _ => Err("used"),
            })
        };
        store.note(&event("begun", &["mail=a@example.org", "token=111"], json!({"minute": 0})));
        store.note(&event("begun", &["mail=b@example.org", "token=222"], json!({"minute": 0})));
        assert_eq!(confirm("a@example.org", "222", 1), Err("unknown"));
        assert_eq!(confirm("b@example.org", "222", 61), Err("too late"));
        assert_eq!(race(6, |_| confirm("a@example.org", "111", 5)).len(), 1);
        assert_eq!(confirm("a@example.org", "111", 6), Err("used"));
    });
}

#[test]
fn an_order_is_placed_once_however_often_it_is_sent() {
    over_both(|store| {
        let (_, beginning) = store.read(&[(&[], &[])]);
        // It reads nothing: the condition goes back to the log's beginning.
        let place = |token: &str| {
            let placed = event("placed", &[token], json!({}));
            let is_new = store.append(&placed, &[(&["placed"], &[token])], &beginning);
            is_new.then_some(Value::Null).ok_or("sent before")
        };
        assert_eq!(race(8, |_| place("token=a")).len(), 1);
        assert_eq!((place("token=b").is_ok(), place("token=a")), (true, Err("sent before")));
    });
}

#[test]
fn an_order_has_the_price_that_holds_and_only_a_new_price_refuses_it() {
    over_both(|store| {
        let prices: Boundary<'_> = &[(&["priced"], &["product:1"]), (&["priced"], &["product:2"])];
        let price = |product: u64, price: u64, minute: u64| {
            let data = json!({"product": product, "price": price, "minute": minute});
            store.note(&event("priced", &[&format!("product:{product}")], data));
        };
        let ordered = event("ordered", &["product:1", "product:2"], json!({}));
        // A price that was replaced holds for ten more minutes.
        let order = |shown: [u64; 2], minute: u64| {
            store.decide(prices, |events| {
                let holds = |(product, shown): (u64, u64)| {
                    let all: Vec<_> =
                        events.iter().filter(|one| one.data["product"] == product).collect();
                    let is_recent =
                        |next: &&Event| next.data["minute"].as_u64().unwrap() + 10 >= minute;
                    (0..all.len()).any(|at| {
                        all[at].data["price"] == shown && all.get(at + 1).is_none_or(is_recent)
                    })
                };
                (1..).zip(shown).all(holds).then(|| ordered.clone()).ok_or("another price")
            })
        };
        price(1, 100, 0);
        price(2, 200, 0);
        price(1, 120, 30);
        assert!(order([100, 200], 35).is_ok() && order([120, 200], 45).is_ok());
        assert_eq!(order([100, 200], 45), Err("another price"));

        let (_, seen) = store.read(prices);
        price(3, 300, 50);
        assert!(store.append(&ordered, prices, &seen) && store.append(&ordered, prices, &seen));
        price(2, 250, 50);
        store.note(&ordered);
        assert!(!store.append(&ordered, prices, &seen));
    });
}
