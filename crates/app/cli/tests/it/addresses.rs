//! Tests that a command acts on the server that the user has named. If only one port of that server is given, the
//! command asks it for the others, and must never fall back to another server.

use crate::harness::{Server, daybook, dir, output};

/// One command for each protocol, which prints the name of the only topic or stream.
const COMMANDS: [&[&str]; 3] =
    [&["topic", "list"], &["stream", "list"], &["sql", "-c", "SELECT * FROM daybook.topics"]];

fn mark(server: &Server, name: &str) {
    server.run(&["stream", "append", &format!("{name}-1"), "--type", "marked", "--data", "{}"]);
}

fn variables(server: &Server) -> [(&'static str, &str); 3] {
    [("DAYBOOK_BOOTSTRAP", &server.kafka), ("DAYBOOK_HTTP", &server.http), ("DAYBOOK_SQL", &server.sql)]
}

fn flags(server: &Server) -> [[&str; 2]; 3] {
    [["--bootstrap", &server.kafka], ["--http", &server.http], ["--sql", &server.sql]]
}

/// Returns the output, or the error message.
fn run(variables: &[(&str, &str)], flags: &[&str], words: &[&str]) -> Result<String, String> {
    let output = output(daybook().envs(variables.iter().copied()).args(flags).args(words), b"");
    let text = |bytes| String::from_utf8(bytes).expect("the output is text");
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

#[test]
fn one_address_selects_the_server_for_all_protocols() {
    let [usual_data, named_data, home] = [dir(), dir(), dir()];
    let usual = Server::start(usual_data.path());
    let named = Server::start(named_data.path());
    mark(&usual, "usual");
    mark(&named, "named");

    let mut environment = variables(&usual).to_vec();
    environment.push(("XDG_CONFIG_HOME", home.path().to_str().unwrap()));
    run(&environment, &[], &["profile", "set", "usual", &format!("sql={}", usual.sql)]).unwrap();
    run(&environment, &[], &["profile", "set", "named", &format!("bootstrap={}", named.kafka)]).unwrap();

    for words in COMMANDS {
        let check = |variables: &[(&str, &str)], flags: &[&str]| {
            let text = run(variables, flags, words).unwrap();
            assert!(text.contains("named") && !text.contains("usual"), "{variables:?} {flags:?} {words:?}: {text}");
        };

        for (variable, flag) in variables(&named).into_iter().zip(flags(&named)) {
            check(&[variable], &[]);
            check(&environment, &flag);
            check(&environment, &[flag, ["--profile", "usual"]].concat());
        }
        check(&environment, &["--profile", "named"]);
    }
}

#[test]
fn a_server_that_cannot_be_asked_is_an_error() {
    let data = dir();
    let usual = Server::start(data.path());

    for words in COMMANDS {
        for flag in ["--bootstrap", "--http", "--sql"] {
            let error = run(&variables(&usual), &[flag, "127.0.0.1:1"], words).unwrap_err();
            assert!(error.contains("127.0.0.1:1"), "{flag} {words:?}: {error}");
        }
    }
}

/// Seen through a tunnel, a server advertises ports that belong to a local one.
#[test]
fn an_advertised_address_of_another_server_is_refused() {
    let [usual_data, named_data] = [dir(), dir()];
    let usual = Server::start(usual_data.path());
    usual.run(&["topic", "create", "both"]);

    let settings = [("kafka", &usual.kafka), ("http", &usual.http), ("sql", &usual.sql)];
    let settings = settings.map(|(port, address)| format!("--set={port}.advertised={address}"));
    let named = Server::start_with(named_data.path(), &settings.each_ref().map(String::as_str));

    for (words, flag) in COMMANDS.into_iter().zip(flags(&named).into_iter().cycle().skip(1)) {
        let error = run(&[], &flag, words).unwrap_err();
        assert!(error.contains("another server answers at"), "{flag:?} {words:?}: {error}");
    }

    named.run(&["topic", "create", "both"]);
    let error = String::from_utf8(named.output(&["produce", "both"], b"line\n").stderr).unwrap();
    assert!(error.contains("another cluster answers there"), "{error}");
    assert_eq!(usual.run(&["consume", "both"]), "");
}
