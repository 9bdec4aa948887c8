//! Tests subscriptions that select some keys: their results, which of them a write wakes, and when they continue from a
//! position or send all rows again (a *reset*).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use datafusion::scalar::ScalarValue;
use daybook_session::{Answer, LiveEvent, LiveQuery, SqlError};
use daybook_types::Lsn;
use futures::StreamExt;
use tokio::sync::watch;

use crate::harness::{Client, Node, lines};
use crate::privileges::{secured, user};
use crate::subscriptions::take;

const TABLES: &str = "CREATE TABLE notes (id int PRIMARY KEY, author text, team int, n int); \
                      CREATE TABLE members (name text, team bigint, PRIMARY KEY (name, team)); \
                      CREATE INDEX ON notes (team)";
const OF_AUTHOR: &str = "SELECT id FROM notes WHERE author = $1";

/// Keeps the result of a subscription, as a client does.
struct Page {
    events: LiveQuery,
    progress: watch::Sender<()>,
    rows: BTreeMap<String, i64>,
    lsn: Lsn,
    position: String,
    resets: usize,
}

#[derive(Default)]
struct Woken(AtomicBool);

impl Page {
    /// `name` is the value of `$1`.
    async fn open(client: Client, query: &str, name: &str, position: Option<&str>) -> Self {
        let statement = client.session.parse(&format!("SUBSCRIBE ({query})")).unwrap().remove(0);
        let (progress, requests) = watch::channel(());
        let events = Box::pin(client.session.follow(&statement, vec![name.into()], position, requests)).await.unwrap();
        Self { events, progress, rows: BTreeMap::new(), lsn: Lsn(0), position: String::new(), resets: 0 }
    }

    /// The sorted rows, once they include all applied writes.
    async fn current(&mut self, node: &Node) -> Vec<String> {
        let applied = node.shard.applied();
        self.progress.send_replace(());
        while self.lsn < applied {
            self.until_progress().await.unwrap();
        }
        self.rows.iter().flat_map(|(row, count)| vec![row.clone(); usize::try_from(*count).unwrap()]).collect()
    }

    async fn until_progress(&mut self) -> Result<(), SqlError> {
        loop {
            match tokio::time::timeout(Duration::from_secs(60), self.events.next()).await.unwrap().unwrap()? {
                LiveEvent::Reset => {
                    self.rows.clear();
                    self.resets += 1;
                }
                LiveEvent::Changes { rows, diffs, .. } => {
                    for (row, diff) in lines(&[rows]).into_iter().zip(diffs) {
                        *self.rows.entry(row).or_default() += diff;
                    }
                }
                LiveEvent::Progress { lsn, position } => {
                    self.lsn = lsn;
                    self.position = position;
                    return Ok(());
                }
                LiveEvent::Notice(_) => {}
            }
        }
    }

    /// Lets the subscription wait for its next event.
    fn wait(&mut self) -> Arc<Woken> {
        let woken = Arc::<Woken>::default();
        let waker = Waker::from(Arc::clone(&woken));
        assert!(self.events.poll_next_unpin(&mut Context::from_waker(&waker)).is_pending());
        woken
    }
}

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::SeqCst);
    }
}

async fn with_tables() -> (Node, Client) {
    let node = Node::start().await;
    let mut client = node.client();
    client.done(TABLES).await;
    (node, client)
}

#[tokio::test]
async fn selected_rows_give_the_result_of_the_query() {
    let (node, mut client) = with_tables().await;
    let queries = [
        OF_AUTHOR,
        "SELECT n FROM notes WHERE author = $1 OR team IN (1, 99999999999)",
        "SELECT id FROM notes WHERE id = 2 OR (team = 1 AND author = $1)",
        "SELECT id, n FROM notes WHERE author = $1 ORDER BY n DESC, id LIMIT 2",
        "SELECT * FROM (SELECT id, author FROM notes ORDER BY id LIMIT 3) first WHERE author = $1",
        "SELECT id FROM notes WHERE team IN (SELECT team FROM members WHERE name = $1)",
        "SELECT id FROM notes WHERE author = 'bob' OR team IN (SELECT team FROM members WHERE name = $1)",
        "SELECT id FROM notes WHERE team NOT IN (SELECT team FROM members WHERE name = $1)",
        "SELECT id FROM notes WHERE team = (SELECT team FROM members WHERE name = $1 ORDER BY team LIMIT 1)",
        "SELECT m.team, count(id) FROM members m LEFT JOIN notes USING (team) WHERE name = $1 GROUP BY m.team",
        "SELECT id, name FROM notes LEFT JOIN members m ON m.team = notes.team AND name = $1",
        "SELECT a.id, b.id AS other FROM notes a JOIN notes b USING (team) WHERE a.author = $1",
    ];
    let mut pages = Vec::new();
    for query in queries {
        pages.push(Page::open(node.client(), query, "ann", None).await);
    }

    for step in 0..40 {
        let id = step % 7;
        let name = ["ann", "bob", "ann"][step % 3];
        let team = step % 4;
        let note = format!("INSERT INTO notes VALUES ({id}, '{name}', nullif({team}, 0), {})", step % 11);
        let membership = match step % 5 {
            0 | 3 => format!("DELETE FROM members WHERE team = {team}"),
            _ => format!("INSERT INTO members VALUES ('{name}', {team}) ON CONFLICT DO NOTHING"),
        };
        client.done(&format!("BEGIN; DELETE FROM notes WHERE id = {id}; {note}; {membership}; COMMIT")).await;

        // The subscriptions are several writes behind when their keys change.
        for (query, page) in queries.iter().zip(&mut pages).filter(|_| step % 6 == 3) {
            let expected = client.sorted(&query.replace("$1", "'ann'")).await;
            assert_eq!((page.current(&node).await, page.resets), (expected, 0), "{query} at step {step}");
        }
    }
}

#[tokio::test]
async fn a_write_wakes_only_the_subscribers_of_its_keys() {
    let (node, mut client) = with_tables().await;
    client.done("INSERT INTO members VALUES ('ann', 1)").await;
    let mut bob = Page::open(node.client(), OF_AUTHOR, "bob", None).await;

    let conditions = [
        "author = $1",
        "author = (SELECT $1::text)",
        "author = $1 OR team IN (SELECT team FROM members WHERE name = $1)",
        "team = (SELECT team FROM members WHERE name = $1)",
    ];
    for (id, condition) in conditions.into_iter().enumerate() {
        let mut ann = Page::open(node.client(), &format!("SELECT id FROM notes WHERE {condition}"), "ann", None).await;
        ann.current(&node).await;
        bob.current(&node).await;

        let woken = ann.wait();
        bob.wait();
        client.done(&format!("INSERT INTO notes VALUES ({id}, 'bob', 2, 0)")).await;
        bob.until_progress().await.unwrap();
        assert_eq!(bob.rows.len(), id + 1);
        assert!(!woken.0.load(Ordering::SeqCst), "{condition}");
        assert!(ann.current(&node).await.is_empty());
    }
}

#[tokio::test]
async fn a_subscriber_is_reset_only_if_its_changes_are_gone() {
    let (node, mut client) = with_tables().await;
    client.done("ALTER TABLE notes SET (retain = '3 changes')").await;
    let mut slow = Page::open(node.client(), OF_AUTHOR, "ann", None).await;
    let mut idle = Page::open(node.client(), OF_AUTHOR, "eve", None).await;
    let mut prompt = Page::open(node.client(), OF_AUTHOR, "ann", None).await;
    for page in [&mut slow, &mut idle, &mut prompt] {
        page.current(&node).await;
        page.wait();
    }

    // None of these changes fits into an inbox.
    for step in 0..5 {
        prompt.wait();
        client.done(&format!("INSERT INTO notes SELECT 5 * i + {step}, 'ann' FROM generate_series(1, 1100) i")).await;
        prompt.until_progress().await.unwrap();
    }
    let mut returned = Page::open(node.client(), OF_AUTHOR, "ann", Some(&slow.position)).await;
    for (page, rows, resets) in
        [(&mut prompt, 5500, 0), (&mut idle, 0, 0), (&mut slow, 5500, 1), (&mut returned, 5500, 1)]
    {
        assert_eq!((page.current(&node).await.len(), page.resets), (rows, resets));
    }
}

#[tokio::test]
async fn a_position_continues_only_its_own_result() {
    let (node, mut client) = with_tables().await;
    client.done("INSERT INTO notes VALUES (1, 'ann'), (2, 'bob')").await;
    let mut first = Page::open(node.client(), OF_AUTHOR, "ann", None).await;
    first.current(&node).await;
    client.done("INSERT INTO notes VALUES (3, 'ann')").await;

    let future = format!("{}000", first.position);
    let other_history = format!("{}:0123456789abcdef", first.position);
    for (name, position, rows, resets) in [
        ("ann", &first.position, "3", 0),
        ("bob", &first.position, "2", 1),
        ("ann", &future, "1 3", 1),
        ("ann", &other_history, "1 3", 1),
    ] {
        let mut page = Page::open(node.client(), OF_AUTHOR, name, Some(position)).await;
        assert_eq!((&*page.current(&node).await.join(" "), page.resets), (rows, resets), "{name} {position}");
    }

    let statement = format!("SUBSCRIBE ({OF_AUTHOR}) WITH (RESUME $2)");
    for (position, first_row) in [(&*first.position, "1|false|false|NULL|3"), ("unknown", "NULL|false|true|NULL|NULL")]
    {
        let answer = client.answer(&statement, &["ann", position].map(ScalarValue::from)).await;
        let Ok(Answer::Changes { mut rows, .. }) = answer else { panic!("{answer:?}") };
        assert_eq!(take(&mut rows, 1).await, [first_row]);
    }
}

#[tokio::test]
async fn changed_rights_reset_or_end_a_subscription() {
    let (node, _, mut admin) = secured().await;
    admin.done(TABLES).await;
    admin.done("INSERT INTO notes VALUES (1, 'ann', 1), (2, 'bob', 2); INSERT INTO members VALUES ('ann', 2)").await;
    admin.done("ALTER TABLE notes ENABLE ROW LEVEL SECURITY; GRANT SELECT ON notes, members TO ann").await;
    admin.done("CREATE POLICY mine ON notes USING (author = current_user)").await;
    let mut page = Page::open(user(&node, "ann"), "SELECT id FROM notes", "", None).await;
    assert_eq!(page.current(&node).await, ["1"]);

    admin.done("ALTER POLICY mine ON notes USING (team IN (SELECT team FROM members WHERE name = current_user))").await;
    assert_eq!(page.current(&node).await, ["2"]);
    assert_eq!(page.resets, 1);

    // The changes since this position have a row that she may no longer read.
    admin.done("INSERT INTO notes VALUES (3, 'bob', 2); DELETE FROM members").await;
    let mut returned = Page::open(user(&node, "ann"), "SELECT id FROM notes", "", Some(&page.position)).await;
    returned.current(&node).await;
    assert_eq!((returned.rows.len(), returned.resets), (0, 1));

    admin.done("REVOKE SELECT ON notes FROM ann").await;
    assert_eq!(page.until_progress().await.unwrap_err().sqlstate, "42501");
    assert!(!page.rows.contains_key("3"));
}

#[tokio::test]
async fn a_key_is_followed_through_changed_definitions() {
    let (node, mut client) = with_tables().await;
    client.done("INSERT INTO notes VALUES (1, 'ann', 1, 5), (2, 'bob', 2, 7)").await;
    client.done("CREATE MATERIALIZED VIEW totals AS SELECT author, sum(n) AS n FROM notes GROUP BY author").await;
    let mut total = Page::open(node.client(), "SELECT n FROM totals WHERE author = $1", "ann", None).await;
    let mut notes = Page::open(node.client(), "SELECT * FROM notes WHERE author = $1", "ann", None).await;
    assert_eq!(total.current(&node).await, ["5"]);
    notes.current(&node).await;

    total.wait();
    let doubled = "SELECT author, sum(2 * n) AS n FROM notes GROUP BY author";
    client.done(&format!("CREATE OR REPLACE MATERIALIZED VIEW totals AS {doubled}")).await;
    total.until_progress().await.unwrap();
    assert_eq!(total.current(&node).await, ["10"]);

    client.done("ALTER TABLE notes ADD COLUMN title text").await;
    assert_eq!(notes.current(&node).await, ["1|ann|1|5|NULL"]);
}

#[tokio::test]
async fn a_temporary_view_has_the_parameters_and_the_user() {
    let (node, mut client) = with_tables().await;
    client.done("CREATE TABLE visits (name text, at timestamptz)").await;
    client.done("INSERT INTO visits VALUES ('ann', now()), ('bob', now()), ('ann', '2001-01-01')").await;

    let query = "SELECT name, current_user, session_user FROM visits WHERE name = $1 AND at > now() - $2::interval";
    let parameters = ["ann".into(), ScalarValue::new_interval_mdn(0, 1, 0)];
    let expected = client.rows_of(query, &parameters).await.unwrap();
    let answer = node.client().answer(&format!("SUBSCRIBE ({query})"), &parameters).await;
    let Ok(Answer::Changes { mut rows, .. }) = answer else { panic!("{answer:?}") };
    assert_eq!(take(&mut rows, 1).await, [format!("1|false|{}", expected[0])]);
}

#[tokio::test]
async fn truncating_an_append_only_table_resets_its_subscriptions() {
    let node = Node::start().await;
    let mut client = node.client();
    client.done("CREATE TABLE notes (id int, author text); INSERT INTO notes VALUES (1, 'ann')").await;
    let mut page = Page::open(node.client(), OF_AUTHOR, "ann", None).await;
    assert_eq!(page.current(&node).await, ["1"]);

    client.done("TRUNCATE notes").await;
    client.done("INSERT INTO notes VALUES (2, 'ann')").await;
    assert_eq!(page.current(&node).await, ["2"]);
    assert_eq!(page.resets, 1);
}
