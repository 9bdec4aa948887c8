use super::*;

fn columns() -> Columns {
    Columns::new(&[("customer".to_owned(), 25), ("n".to_owned(), 20)])
}

fn rows() -> Vec<Vec<Option<String>>> {
    vec![vec![Some("ann".to_owned()), Some("12".to_owned())], vec![Some("two\nlines".to_owned()), None]]
}

#[test]
fn text_is_aligned_left_and_numbers_right() {
    let columns = columns();
    let rows = rows();
    let widths = columns.widths(&rows, 0);
    let shown = columns.head(&widths) + &rows.iter().map(|row| columns.row(row, &widths)).collect::<String>();
    assert_eq!(shown, " customer | n  \n----------+----\n ann      | 12\n two     +|\n lines    |\n");
}

#[test]
fn expanded_has_one_line_per_column() {
    assert_eq!(columns().expanded(&rows()[0], 1), "-[ RECORD 1 ]\ncustomer | ann\nn        | 12\n");
}
