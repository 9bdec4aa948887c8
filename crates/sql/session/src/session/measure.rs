//! Starts the measurement of a statement for `pg_stat_statements`. It chooses the text under which the statement is
//! counted, which must have neither constants nor secrets. It also takes the number of affected rows from the answer.

use std::sync::Arc;

use daybook_statement::{Kind, Normalized, Statement};

use crate::context::measurement::Measurement;
use crate::context::running_statement::RunningStatement;
use crate::context::statement_statistics::{Category, Outcome};
use crate::execute::answer::Answer;
use crate::session::Session;

impl Session {
    /// Counts `running` when it ends. A member does not call this for a statement that another member has forwarded.
    pub(crate) fn measure(&self, running: &RunningStatement, statement: &Statement) {
        let counted = match &*statement.kind {
            Kind::Execute { name, .. } => self.prepared.by_name().get(name).unwrap_or(statement),
            _ => statement,
        };
        let Some(normalized) = &counted.normalized else { return };

        // A password can be written without quotes. So a text that `pg_stat_activity` hides is hidden here too.
        // `running.text` is then a substitute, and not the text of the statement.
        let is_hidden = !Arc::ptr_eq(&running.text, &statement.text);
        let normalized =
            if is_hidden { Arc::new(Normalized::new(running.text.to_string())) } else { Arc::clone(normalized) };
        self.measure_as(running, normalized, Category::of(&counted.kind));
    }

    pub(crate) fn measure_as(&self, running: &RunningStatement, statement: Arc<Normalized>, category: Category) {
        let statistics = Arc::clone(&self.state.shared.statement_statistics);
        let user = self.state.privileges.identity.clone();
        running.start_measuring(Measurement::start(statistics, statement, category, user, self.process()));
    }
}

/// Adds the result of a statement that returns no rows.
pub(super) fn measure_answer(running: &RunningStatement, answer: &Answer) {
    match answer {
        Answer::Done { tag, .. } => running.update_measurement(|measurement| {
            measurement.outcome = Outcome::Succeeded;
            measurement.rows = tag.rsplit(' ').next().and_then(|count| count.parse().ok()).unwrap_or(0);
        }),
        // If the data is malformed, the protocol only drops the COPY. So it counts as failed until it is done.
        Answer::CopyIn(_) => running.update_measurement(|measurement| measurement.outcome = Outcome::Failed(None)),
        _ => {}
    }
}
