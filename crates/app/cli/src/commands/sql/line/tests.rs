use super::*;

fn typed(keys: &[Key], history: &[&str]) -> Line {
    let history: Vec<String> = history.iter().map(|&line| line.to_owned()).collect();
    let mut line = Line::default();
    for key in keys {
        assert_eq!(line.press(key, &history), Effect::Edited, "{key:?}");
    }
    line
}

fn chars(text: &str) -> Vec<Key> {
    text.chars().map(Key::Char).collect()
}

#[test]
fn keys_edit_where_the_cursor_is() {
    let keys =
        [chars("selet 1"), vec![Key::ArrowLeft; 3], chars("c"), vec![Key::End, Key::Backspace], chars("ü;")].concat();
    let line = typed(&keys, &[]);
    assert_eq!(line.text(), "select ü;");
    let keys = [chars("a bc d"), vec![Key::Char(CTRL_W), Key::Char(CTRL_W), Key::Home, Key::Del]].concat();
    assert_eq!(typed(&keys, &[]).text(), " ");
    let keys = [chars("abc"), vec![Key::ArrowLeft, Key::Char(CTRL_K), Key::ArrowLeft, Key::Char(CTRL_U)]].concat();
    assert_eq!(typed(&keys, &[]).text(), "b");
    let line = typed(&[chars("ab"), vec![Key::ArrowLeft, Key::ArrowRight, Key::ArrowRight, Key::Home]].concat(), &[]);
    assert_eq!((line.before_cursor(), line.after_cursor()), (String::new(), "ab".to_owned()));
}

#[test]
fn history_restores_older_lines_and_the_current_input() {
    let history = ["one", "two"];
    assert_eq!(typed(&[chars("x"), vec![Key::ArrowUp]].concat(), &history).text(), "two");
    assert_eq!(typed(&[chars("x"), vec![Key::ArrowUp; 5]].concat(), &history).text(), "one");
    let keys = [chars("x"), vec![Key::ArrowUp, Key::ArrowUp, Key::ArrowDown]].concat();
    assert_eq!(typed(&keys, &history).text(), "two");
    let keys = [chars("x"), vec![Key::ArrowUp, Key::ArrowDown, Key::ArrowDown]].concat();
    assert_eq!(typed(&keys, &history).text(), "x");
    assert_eq!(typed(&[Key::ArrowUp], &[]).text(), "");
}

#[test]
fn a_line_ends_in_three_ways() {
    let mut line = typed(&chars("x"), &[]);
    assert_eq!(line.press(&Key::Enter, &[]), Effect::Entered);
    assert_eq!(line.press(&Key::Char(CTRL_C), &[]), Effect::Abandoned);
    assert_eq!(line.press(&Key::Char(CTRL_D), &[]), Effect::Edited, "there is something to lose");
    assert_eq!(Line::default().press(&Key::Char(CTRL_D), &[]), Effect::Ended);
}
