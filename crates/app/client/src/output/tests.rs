use super::{Column, TextTable};

#[test]
fn tables_align_numbers_to_the_right_and_end_lines_with_text() {
    let mut table = TextTable::new(&[Column::Text("NAME"), Column::Number("N"), Column::Text("X")]);
    table.row(["é".to_owned(), "10".to_owned(), String::new()]);
    table.row(["longer".to_owned(), "9".to_owned(), "x".to_owned()]);
    assert_eq!(table.render(), "NAME     N  X\né       10\nlonger   9  x\n");
}
