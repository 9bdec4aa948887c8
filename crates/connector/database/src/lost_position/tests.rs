use daybook_connector_statements::source::{DATABASE_OPTIONS, SourceInput, SourceKind};

use super::*;

const KIND: SourceKind = SourceKind {
    names: &["postgres"],
    address: ("connection", ""),
    options: &[DATABASE_OPTIONS],
    input: SourceInput::Tables,
    upstream_objects: None,
};

fn accept(lost: &LostPosition, options: &[(&str, &str)]) -> Result<Recovery, CaptureError> {
    let options = [&[("connection", "host=db")], options].concat();
    let options = options.into_iter().map(|(name, value)| (name, value.to_owned()));
    lost.accept(&DatabaseSource::from_options("shop", options, &[KIND]).unwrap(), "0/10")
}

#[test]
fn a_source_continues_by_itself_only_if_a_comparison_repairs_everything() {
    let outbox = ("outbox", "public.outbox");
    let never = ("snapshot", "never");
    for (loss, options, continues) in [
        (Loss::Changes, &[][..], true),
        (Loss::TransactionsAndChanges, &[], true),
        (Loss::Database, &[], false),
        (Loss::Transactions, &[outbox], true),
        (Loss::Transactions, &[outbox, never], true),
        (Loss::Changes, &[outbox], false),
        (Loss::TransactionsAndChanges, &[outbox], false),
        (Loss::Transactions, &[never], false),
    ] {
        let lost = LostPosition::new(loss, "the cause");
        assert_eq!(accept(&lost, options).map_err(|error| error.stops).err(), (!continues).then_some(true), "{loss:?}");

        let abandoned = accept(&lost, &[options, &[("abandon_position", "0/10")]].concat());
        assert!(abandoned.unwrap().warning().unwrap().starts_with("the cause: "));
    }
}

#[test]
fn consent_applies_only_to_the_position_that_it_names() {
    let refused = accept(&LostPosition::new(Loss::Database, ""), &[("abandon_position", "0/8")]).unwrap_err();
    assert!(refused.remedy.unwrap().ends_with("SET (abandon_position = '0/10')"));
}

#[test]
fn a_source_waits_for_a_replica() {
    let lost = LostPosition { may_catch_up: true, ..LostPosition::new(Loss::Transactions, "") };
    assert!(!accept(&lost, &[]).unwrap_err().stops);
}
