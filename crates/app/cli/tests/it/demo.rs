//! `daybook demo`, observed through profiles with `status`, `check` and `subscription`.

use daybook_test_harness::eventually;
use rustix::process::Signal;

use crate::harness::{HANG_TIMEOUT, Server, daybook, dir, output};

#[test]
fn the_demo_shows_its_problems_to_a_viewer_and_an_administrator_resolves_one() {
    let data = dir();
    let home = dir();
    let flags = ["--sign-in", "--set=distance.interval_ms=200"];
    let mut demo = Server::start_subcommand(daybook().arg("demo"), data.path(), &flags);
    assert_eq!(demo.running.line(), format!("console: http://{}/", demo.http));

    let run = |words: &str| {
        let mut command = daybook();
        // A profile must not use the variables of another cluster.
        command
            .env("XDG_CONFIG_HOME", home.path())
            .env("DAYBOOK_HTTP", "127.0.0.1:1")
            .env("DAYBOOK_API_TOKEN", "other");
        let output = output(command.current_dir(home.path()).args(words.split(' ')), b"");
        (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    };
    let shows = |words: &str, is_wanted: &dyn Fn(&str) -> bool| {
        eventually(words, HANG_TIMEOUT, || {
            let (_, text) = run(&format!("--profile viewer {words}"));
            if is_wanted(&text) { Ok(()) } else { Err(text) }
        });
    };

    for user in ["admin", "viewer"] {
        std::fs::write(home.path().join(user), format!("demo-{user}-password\n")).unwrap();
        assert!(
            run(&format!(
                "profile set {user} bootstrap={} http={} user={user} password-file={user}",
                demo.kafka, demo.http
            ))
            .0
        );
    }
    assert!(run("profile set admin password=x").1.contains("password is not one of"));
    assert!(run("--profile other status").1.contains("the profile other does not exist"));
    assert!(run("--profile admin status --http 127.0.0.1:2").1.contains("127.0.0.1:2 failed"));

    let names = ["billing", "nightly-export", "revenue_by_product", "revenue_feed", "daybook subscription replay"];
    shows("status", &|text| names.iter().all(|name| text.contains(name)));
    shows("status page-views", &|text| text.contains("/sale") && !text.contains("billing"));
    shows("consume revenue-feed", &|text| text.contains("espresso"));
    shows("subscription list", &|text| text.contains("$ce-order  shipping"));
    shows("check payments", &|text| text.contains("before it is durable"));

    assert!(!run("--profile viewer subscription replay $ce-order shipping").0);
    shows("status", &|text| {
        assert!(run("--profile admin subscription replay $ce-order shipping").0);
        text.contains("billing") && !text.contains("daybook subscription replay")
    });

    assert!(run("--profile admin acl deny viewer describe_configs --topic payments").0);
    shows("check", &|text| text.contains("page-views") && !text.contains("payments"));

    demo.running.signal(Signal::TERM);
    assert_eq!(demo.running.wait(), Some(0));
    assert!(std::net::TcpStream::connect(&demo.http).is_err());
}
