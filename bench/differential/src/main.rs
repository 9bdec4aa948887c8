//! Maintains one of Nexmark's queries in differential dataflow: `differential-load QUERY < EVENTS`.
//!
//! Each input line is a topic name and a JSON event. All lines are read first. The measured time covers parsing and
//! processing all events on one thread. Prints `done SECONDS`.

use std::io::Read;
use std::time::Instant;

use anyhow::{Context, bail};
use differential_dataflow::VecCollection;
use differential_dataflow::input::InputSession;
use serde::Deserialize;
use timely::dataflow::operators::probe::Handle;

/// Events between two reads of the result. Equal to the batch size of a view.
const EVENTS_A_STEP: usize = 16 * 1024;

#[derive(Deserialize)]
struct Person<'a> {
    id: i64,
    name: &'a str,
    city: &'a str,
    state: &'a str,
}

#[derive(Deserialize)]
struct Auction {
    id: i64,
    category: i64,
    seller: i64,
}

#[derive(Deserialize)]
struct Bid<'a> {
    auction: i64,
    price: i64,
    datetime: &'a str,
}

type People = (i64, (String, String, String));
type Bids = (i64, i64, String);

fn main() -> anyhow::Result<()> {
    let query = std::env::args().nth(1).context("missing query; use q2, q3, prices, q7, union or join")?;
    if !["q2", "q3", "prices", "q7", "union", "join"].contains(&query.as_str()) {
        bail!("query {query} does not exist; use q2, q3, prices, q7, union or join");
    }
    let mut text = String::new();
    std::io::stdin().read_to_string(&mut text)?;
    let took = timely::execute_directly(move |worker| {
        let mut people = InputSession::new();
        let mut auctions = InputSession::new();
        let mut bids = InputSession::new();
        let mut probe = Handle::new();
        worker.dataflow::<u64, _, _>(|scope| {
            let people: VecCollection<_, People, isize> = people.to_collection(scope);
            let auctions: VecCollection<_, (i64, i64), isize> = auctions.to_collection(scope);
            let bids: VecCollection<_, Bids, isize> = bids.to_collection(scope);
            match query.as_str() {
                "q2" => {
                    bids.filter(|bid| bid.0 % 123 == 0).map(|(auction, price, _)| (auction, price)).consolidate().probe_with(&mut probe);
                }
                "q3" => {
                    people.join_map(auctions, |_, who, auction| (who.clone(), *auction)).consolidate().probe_with(&mut probe);
                }
                "union" => {
                    bids.map(|bid| bid.0).concat(auctions.map(|(_, id)| id)).distinct().probe_with(&mut probe);
                }
                "join" => {
                    bids.map(|(auction, price, _)| (auction, price))
                        .join_map(auctions.map(|(seller, id)| (id, seller)), |_, price, seller| (*seller, *price))
                        .consolidate()
                        .probe_with(&mut probe);
                }
                "prices" => {
                    bids.map(|(auction, price, _)| (auction, price))
                        .reduce(|_, prices, result| {
                            let count: isize = prices.iter().map(|(_, times)| times).sum();
                            let total: i64 = prices.iter().map(|(price, times)| **price * *times as i64).sum();
                            result.push(((count, total, *prices[prices.len() - 1].0), 1));
                        })
                        .probe_with(&mut probe);
                }
                _ => {
                    // The ten-second window of an ISO 8601 timestamp: the text before the last digit of the seconds.
                    bids.map(|(_, price, time)| (time[..18].to_owned(), price))
                        .reduce(|_, prices, result| result.push((*prices[prices.len() - 1].0, 1)))
                        .probe_with(&mut probe);
                }
            }
        });
        let begin = Instant::now();
        let lines: Vec<&str> = text.lines().collect();
        for (step, lines) in lines.chunks(EVENTS_A_STEP).enumerate() {
            for line in lines {
                let (topic, json) = line.split_once(' ').expect("a line is a topic and JSON");
                match topic {
                    "person" => {
                        let Person { id, name, city, state } = serde_json::from_str(json).expect("a person");
                        if ["OR", "ID", "CA"].contains(&state) {
                            people.insert((id, (name.to_owned(), city.to_owned(), state.to_owned())));
                        }
                    }
                    "auction" => {
                        let Auction { id, category, seller } = serde_json::from_str(json).expect("an auction");
                        if category == 10 {
                            auctions.insert((seller, id));
                        }
                    }
                    _ => {
                        let Bid { auction, price, datetime } = serde_json::from_str(json).expect("a bid");
                        bids.insert((auction, price, datetime.to_owned()));
                    }
                }
            }
            let next = step as u64 + 1;
            (people.advance_to(next), auctions.advance_to(next), bids.advance_to(next));
            (people.flush(), auctions.flush(), bids.flush());
            worker.step_while(|| probe.less_than(&next));
        }
        begin.elapsed()
    });
    println!("done {:.4}", took.as_secs_f64());
    Ok(())
}
