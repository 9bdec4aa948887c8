//! Tests that a view keeps advancing and can be read while another view is planned, which can take long.

use std::time::Duration;

use daybook_command::{Command, CreateDefinition, DefinitionKind};
use daybook_query::CreateView;
use daybook_test_shard::TestShard;
use daybook_types::Lsn;

use super::Views;
use crate::types::options::ViewOptions;

#[test]
fn a_view_advances_and_is_read_while_another_is_planned() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let log = runtime.block_on(TestShard::start());
    let start = Views::start(log.handle().into(), log.dir().join("views"), ViewOptions::default());
    let views = runtime.block_on(start).unwrap();

    let text = |name: &str| format!("CREATE MATERIALIZED VIEW {name} AS SELECT count(*) FROM events()");
    let checked = views.checker().check(&CreateView::parse(&text("any")).unwrap()).unwrap();
    let create = async |name: &str| -> Lsn {
        let kind = DefinitionKind::MaterializedView;
        let text = checked.text(&text(name));
        let create = CreateDefinition { kind, name: name.to_owned(), text, uses: vec![] };
        log.handle().submit_all(vec![Command::from(create)]).await.unwrap().await.unwrap().lsn
    };

    let lsn = runtime.block_on(create("first"));
    runtime.block_on(log.handle().wait_applied(lsn));
    views.view("first").unwrap();

    // The thread that plans holds this lock.
    let planning = views.inner.following.lock();
    let lsn = runtime.block_on(create("second"));
    runtime.block_on(log.handle().wait_applied(lsn));
    runtime.block_on(views.view("first").unwrap().wait(lsn, Duration::from_secs(60))).unwrap();

    drop(planning);
    views.view("second").unwrap();
    runtime.block_on(views.close());
}
