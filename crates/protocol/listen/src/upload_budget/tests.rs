use super::UploadBudget;

#[test]
fn a_user_at_the_limit_leaves_memory_for_others() {
    let budget = UploadBudget::new(100);
    let mut first = budget.begin("ada");
    first.resize(100).unwrap();

    assert!(budget.begin("ada").resize(1).is_err());
    assert!(budget.begin("bob").resize(51).is_err());
    budget.begin("bob").resize(50).unwrap();

    drop(first);
    budget.begin("ada").resize(100).unwrap();
}
