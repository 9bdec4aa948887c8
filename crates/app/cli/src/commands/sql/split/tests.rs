use super::*;

fn split(text: &str) -> (Vec<String>, String) {
    let mut splitter = Splitter::default();
    splitter.push(text);
    let statements = std::iter::from_fn(|| splitter.next_statement()).collect();
    (statements, splitter.rest())
}

#[test]
fn a_semicolon_ends_a_statement() {
    let (statements, rest) = split("select 1; select 2;\nselect 3");
    assert_eq!(statements, ["select 1", " select 2"]);
    assert_eq!(rest, "\nselect 3");
}

#[test]
fn a_semicolon_in_quotes_or_a_comment_does_not() {
    for text in [
        "select ';'",
        "select 'it''s; so'",
        "select \";\"",
        "select 1 -- not; here\n",
        "select 1 /* a; /* b; */ c; */",
        "select $$;$$",
        r"select E'''\';', date'\'",
        "select 1 as €$$, '$$;'",
        "select -- a\r'\n;'",
        "select $x$;$$;$x$",
        "select $1, 'ä;'",
    ] {
        assert_eq!(split(&format!("{text};")), (vec![text.to_owned()], String::new()), "{text}");
    }
}

#[test]
fn incomplete_input_waits_for_more() {
    for text in ["select '", "select 1 /* ;", "select $$;", "select \";"] {
        assert_eq!(split(text), (vec![], text.to_owned()));
    }
}

#[test]
fn blanks_and_comments_are_no_statements() {
    assert_eq!(split(";; -- nothing\n /* at all */ "), (vec![], String::new()));
    assert_eq!(skip_blank(" -- x\n select"), "select");
}

#[test]
fn a_backslash_line_is_a_statement() {
    assert_eq!(split("\\d t\nselect 1;"), (vec!["\\d t".to_owned(), "select 1".to_owned()], String::new()));
}
