//! Shell completions and man pages.

use crate::harness::{alone, daybook, dir};

#[test]
fn completion_scripts_include_the_options_of_nested_commands() {
    for (shell, registration) in
        [("bash", "complete -F _daybook"), ("zsh", "#compdef daybook"), ("fish", "complete -c daybook")]
    {
        let output = alone(&["completions", shell]);
        assert!(output.status.success(), "{output:?}");
        let script = String::from_utf8_lossy(&output.stdout);
        assert!(script.contains(registration) && script.contains("partitions"), "{script}");
    }
    assert_eq!(alone(&["completions", "unknown"]).status.code(), Some(2));
}

#[test]
fn man_pages_are_written_for_commands_at_every_level() {
    let temporary = dir();
    let pages = temporary.path().join("man/man1");
    assert!(daybook().arg("man-pages").arg(&pages).status().expect("the binary starts").success());
    for (page, part) in
        [("daybook.1", "serve"), ("daybook-serve.1", "Examples:"), ("daybook-topic-create.1", "partitions")]
    {
        let text = std::fs::read_to_string(pages.join(page)).expect(page);
        assert!(text.contains(".TH") && text.contains(part), "{text}");
    }

    let output = daybook().arg("man-pages").arg(pages.join("daybook.1")).output().expect("the binary starts");
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stderr).contains("could not write man pages"), "{output:?}");
}
