//! Checks the contract `daybook.contract.standby.lag.ms` of a topic.
//!
//! A *standby* is a member in a second region, which receives the log with some delay. If the primary region is lost,
//! so are the writes that no standby has yet. The contract states how long that delay may be, and this file compares it
//! with the measured lag.
//!
//! A *contract* is a requirement in the configs of a topic, which `daybook check` reports as met or missed. The lag of
//! each standby is measured like that of a consumer, so standbys are among the `readers`. `self.met` builds a
//! successful check, whose fields are then replaced.

use super::{Clause, ContractCheck, ContractResult, MeasuredTopic, duration_text};
use crate::{Reader, ReaderKind};

impl MeasuredTopic<'_> {
    /// Checks the most advanced standby, because a promotion continues from that one. `readers` is `None` for a user who
    /// may not see the members.
    pub(super) fn check_standby(&self, allowed_seconds: f64, readers: Option<&[Reader]>) -> ContractCheck {
        let Some(readers) = readers else {
            let detail = "you may not describe the cluster".to_owned();
            return ContractCheck { result: ContractResult::Unknown, ..self.met(Clause::Standby, detail) };
        };

        let standbys = readers.iter().filter(|reader| reader.kind == ReaderKind::Standby);
        let lags = standbys.filter_map(|reader| Some((reader, reader.distance.lag_seconds?)));
        let Some((best, lag)) = lags.min_by(|left, right| left.1.total_cmp(&right.1)) else {
            let detail = "the cluster has no standby, or this member has no leader".to_owned();
            let fix = r#"see `daybook cluster status`, or add a member with node.role = "standby""#.to_owned();
            return ContractCheck {
                result: ContractResult::Missed,
                fix: Some(fix),
                ..self.met(Clause::Standby, detail)
            };
        };

        let is_met = lag <= allowed_seconds;
        let detail = format!(
            "allows {}; the most advanced standby is {} behind",
            duration_text(allowed_seconds),
            duration_text(lag)
        );
        ContractCheck {
            reader_kind: Some(best.kind),
            reader: Some(best.name.clone()),
            result: if is_met { ContractResult::Met } else { ContractResult::Missed },
            fix: (!is_met).then(|| "check the link between the regions, and `daybook cluster status`".to_owned()),
            ..self.met(Clause::Standby, detail)
        }
    }
}
