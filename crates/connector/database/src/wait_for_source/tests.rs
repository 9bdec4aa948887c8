//! Tests that `WAIT FOR SOURCE` is answered only after the source has reached the end of the database's log, and has
//! stored everything before it.

use daybook_connector_api::source::CatchUps;
use daybook_connector_statements::source::{Polled, SourceStatus};
use daybook_types::Lsn;
use tokio::sync::watch;
use tokio::time::Instant;

use super::Rounds;
use crate::Mark;

#[tokio::test]
async fn one_round_answers_all_earlier_clients_once_it_is_stored() {
    let catch_ups = CatchUps::default();
    let status = watch::Sender::new(SourceStatus::default());
    let mut rounds = Rounds::new(catch_ups.clone());
    let stored = watch::Sender::new(Mark::default());
    assert!(!rounds.is_due());

    let since = Instant::now();
    let is_reached = async || matches!(catch_ups.wait(since.elapsed(), &status, || Lsn(1)).await, Polled::Reached(_));
    assert_eq!(tokio::join!(is_reached(), is_reached()), (false, false));
    assert!(rounds.is_due());

    rounds.begin(Instant::now(), 7);
    assert!(!rounds.is_due() && !rounds.is_reached(&6) && rounds.is_reached(&7));
    rounds.finish(&7, &SourceStatus::default(), 3, stored.subscribe());
    assert!(!rounds.has_open() && !is_reached().await);

    stored.send_replace(Mark { number: 3, lsn: 0 });
    assert!(is_reached().await);

    // A round that overlaps an omitted record is requested again.
    let began = Instant::now();
    catch_ups.set_omitting(true);
    catch_ups.set_omitting(false);
    catch_ups.complete(began, Vec::new());
    assert!(*catch_ups.asked().borrow() >= Some(began));
}
