//! Calls of real code: values, determinism and limits.

use crate::ValueKind::{self, *};
use crate::{CallError, Limit, Output, Script, ScriptDefinition};

fn script(parameters: &[ValueKind], output: Output, body: &str) -> Script {
    let parameters = parameters.iter().zip(["x", "y"]).map(|(kind, name)| (Some(name.to_owned()), kind.clone()));
    Script::new(ScriptDefinition {
        parameters: parameters.collect(),
        output,
        body: body.to_owned(),
        ignores_locales: false,
    })
}

fn run(body: &str) -> Result<Option<String>, CallError> {
    script(&[], Output::Value(Text), body).caller(usize::MAX).call(&[], || false)
}

fn text(body: &str) -> String {
    run(body).unwrap_or_else(|error| panic!("{body}: {error}")).unwrap()
}

fn exception(body: &str) -> String {
    match run(body) {
        Err(CallError::Exception(message)) => message,
        other => panic!("{body}: {other:?}"),
    }
}

#[test]
fn a_method_with_a_locale_follows_it_or_throws() {
    for (words, arguments, sorted) in [
        ("Zoe Ärger apple Bob", "", "apple Ärger Bob Zoe"),
        ("Zoe Ärger apple Bob", "['sv', 'en']", "apple Bob Zoe Ärger"),
        ("a10 a9", "undefined, {numeric: true}", "a9 a10"),
        ("a10 a9", "'en-u-kn'", "a9 a10"),
        ("a A", "'en', {caseFirst: 'upper'}", "A a"),
        ("Á a", "'en', {sensitivity: 'base'}", "Á a"),
        ("a-c ab", "'en', {ignorePunctuation: true}", "ab a-c"),
    ] {
        let body = format!("return '{words}'.split(' ').sort((a, b) => a.localeCompare(b, {arguments})).join(' ')");
        assert_eq!(text(&body), sorted, "{arguments}");
    }
    assert_eq!(text("return 'Iß'.toLocaleLowerCase() + 'iß'.toLocaleUpperCase('de')"), "ißISS");

    for call in [
        "'a'.localeCompare('b', 'not a locale')",
        "'a'.localeCompare('b', 'en', {usage: 'search'})",
        "'I'.toLocaleLowerCase('tr-TR')",
        "(1234.5).toLocaleString('de')",
        "1234n.toLocaleString()",
        "[1234].toLocaleString()",
        "new Date(0).toLocaleDateString('de')",
    ] {
        assert!(exception(&format!("return {call}")).contains("ocale"), "{call}");
    }
}

#[test]
fn values_are_exact_in_both_directions() {
    let array = |kind| Array(Box::new(kind));
    let cases = [
        (Boolean, "true", "true", "true"),
        (Integer, "-7", "-7", "-7"),
        (BigInt, "9223372036854775807", "9223372036854775807", "9223372036854775807"),
        (Float, "-Infinity", "null", "-Infinity"),
        (Numeric, "0.10000000000000000001", "\"0.10000000000000000001\"", "0.10000000000000000001"),
        (Date, "2027-01-04", "\"2027-01-04\"", "2027-01-04"),
        (Timestamp, "2027-01-04 10:00:00.000001", "\"2027-01-04T10:00:00.000001\"", "2027-01-04 10:00:00.000001"),
        (
            TimestampTz,
            "2027-01-01 01:00:00.000001+05:30",
            "\"2026-12-31T19:30:00.000001Z\"",
            "2026-12-31 19:30:00.000001+00",
        ),
        (TimestampTz, "0044-03-15 12:00:00+00 BC", "\"-000043-03-15T12:00:00Z\"", "0044-03-15 12:00:00+00 BC"),
        (TimestampTz, "infinity", "\"infinity\"", "infinity"),
        (Json, r#"{"id": 9007199254740993}"#, r#"{"id":9007199254740993}"#, r#"{"id":9007199254740993}"#),
        (Bytes, "\\x00ff", r#"{"0":0,"1":255}"#, "\\x00ff"),
        (Text, "é😀", "\"é😀\"", "é😀"),
        (array(BigInt), "{{1,NULL},{3,4}}", "[[1,null],[3,4]]", r#"{{"1",NULL},{"3","4"}}"#),
        (array(Text), r#"{"a \"b\"","NULL",""}"#, r#"["a \"b\"","NULL",""]"#, r#"{"a \"b\"","NULL",""}"#),
    ];
    for (kind, given, seen, returned) in cases {
        let call = |output, body, value| {
            script(std::slice::from_ref(&kind), Output::Value(output), body).caller(usize::MAX).call(&[value], || false)
        };
        assert_eq!(call(Text, "return JSON.stringify(x)", Some(given)), Ok(Some(seen.to_owned())));
        assert_eq!(call(kind.clone(), "return $1", Some(given)), Ok(Some(returned.to_owned())));
        assert_eq!(call(kind.clone(), "return x === null ? x : 1", None), Ok(None));
    }
}

#[test]
fn a_result_that_does_not_fit_its_type_is_an_exception() {
    for (kind, value) in
        [(BigInt, "9007199254740992"), (Integer, "0.5"), (TimestampTz, "'now'"), (Text, "{}"), (Boolean, "1")]
    {
        let result =
            script(&[], Output::Value(kind), &format!("return {value}")).caller(usize::MAX).call(&[], || false);
        assert!(
            matches!(&result, Err(CallError::Exception(message)) if message.contains("is not a value")),
            "{result:?}"
        );
    }
}

#[test]
fn rows_are_returned_or_added() {
    let table = Output::Table(vec![("n".to_owned(), Integer), ("data".to_owned(), Json)]);
    let body = "const row = {n: 1, data: [x]}; plv8.return_next(row); row.n = null; if (x) return [row]; throw 1";
    let rows = script(&[Integer], table, body);
    assert!(rows.caller(usize::MAX).call(&[Some("0")], || false).is_err());
    assert_eq!(rows.caller(usize::MAX).call(&[Some("5")], || false).unwrap().unwrap(), r#"[["1","[5]"],[null,"[5]"]]"#);
    assert_eq!(script(&[], Output::Set(Text), "").caller(usize::MAX).call(&[], || false).unwrap().unwrap(), "[]");
}

#[test]
fn an_exception_names_its_line() {
    assert_eq!(exception("const a = 1;\n  throw new Error('no');"), "Error: no, in line 2: throw new Error('no');");
    assert_eq!(exception("\n\nthrow 'no'"), "no, in line 3: throw 'no'");
    assert!(exception("\nJSON.parse('{')").ends_with("in line 2: JSON.parse('{')"));
    assert!(exception("\nreturn 1 +* 2").ends_with("in line 2: return 1 +* 2"));
}

#[test]
fn nothing_reads_the_machine() {
    for body in [
        "Date.now()",
        "new Date()",
        "Date()",
        "new (new Date(0).constructor)()",
        "Math.random()",
        "(() => {}).constructor('')",
    ] {
        assert!(exception(body).contains("is not available"), "{body}");
    }
    for name in ["performance", "WeakRef", "FinalizationRegistry", "Atomics", "eval", "setTimeout", "require", "Intl"] {
        assert_eq!(text(&format!("return typeof {name}")), "undefined");
    }
    assert_eq!(text("return new Date(2027, 0, 4, 10)"), "2027-01-04T10:00:00.000Z");
    assert_eq!(text("return new Date('2027-01-04 10:00:00.123456')"), "2027-01-04T10:00:00.123Z");
    assert_eq!(text("return new Date('2027-01-04T10:00+02')"), "2027-01-04T08:00:00.000Z");
    assert_eq!(text("return new Date('2027-01-04')"), "2027-01-04T00:00:00.000Z");
    assert_eq!(text("return `${new Date(`${new Date(0)}`)}`"), "Thu Jan 01 1970 00:00:00 GMT+0000");
    assert_eq!(text("return Date.parse('Jan 4 2027 10:00')"), "NaN");
    assert_eq!(text("return Date.prototype.getHours === Date.prototype.getUTCHours"), "true");
}

#[test]
fn mathematics_is_portable() {
    assert_eq!(text("return Math.sin('1e22')").parse(), Ok(libm::sin(1e22)));
    assert_eq!(text("return [Math.pow(1, Infinity), Math.pow(2, 10), Math.hypot(2, 3, 6)].join()"), "NaN,1024,7");
    assert!(exception("let x1n = 2;\nreturn x1n ** 0.5").contains("use Math.pow, in line 2"));
    assert!(exception("let x = 2; x **= 2").contains("use Math.pow"));
    assert_eq!(text("/** a **/ return '**'.replace(/\\**/, 10n ** 18n)"), "1000000000000000000");
}

#[test]
fn a_call_leaves_nothing_for_the_next() {
    let places = [
        "globalThis",
        "Math",
        "plv8.return_next",
        "Object.prototype",
        "Object.prototype.toString",
        "Object.getOwnPropertyDescriptor(Object.prototype, 'toString').set",
        "Date.now.prototype",
        "(strings => strings)`a`",
        "(strings => strings.raw)`a`",
        "Object.getPrototypeOf([].values().drop(1))",
        "Object.getPrototypeOf(function* () {}).prototype",
        "Object.getPrototypeOf(async function* () {}).prototype",
        "Object.getPrototypeOf(Int8Array)",
        "Object.getOwnPropertyDescriptor((function () { return arguments })(), 'callee').get",
    ];
    for place in places {
        assert!(exception(&format!("const place = {place}; place.count = 1")).starts_with("TypeError"), "{place}");
    }
    for body in
        ["count = 1", "Error.stackTraceLimit = 0", "Error.prepareStackTrace = () => 1", "Object.prototype.valueOf = 1"]
    {
        exception(body);
    }
    exception("}, (() => { let count = 0; return function () { return ++count } })() || function () {");

    let body = "var count = (count ?? 0) + 1; const a = /(a)/g; const seen = RegExp.$1; a.test('aa');
                return [count, a.lastIndex, seen, new Error().stack.trim()].join()";
    assert_eq!([text(body), text(body)], ["1,1,,at line 2"; 2]);
    for body in ["(async function f() { f() })(); return 1", "import('fs'); throw 1"] {
        assert_eq!(exception(body), "asynchronous code is not supported");
    }
}

#[test]
fn objects_can_override_what_they_inherit() {
    let body = "function Own() { this.name = 'Own'; this.message = 'm' }
                Own.prototype = Object.create(Error.prototype); Own.prototype.constructor = Own;
                const counts = {}; counts.toString = 1; return `${new Own()} ${JSON.stringify(counts)}`";
    assert_eq!(text(body), r#"Own: m {"toString":1}"#);
}

#[test]
fn a_limit_is_never_a_result() {
    let cases = [
        ("for (;;);", Limit::Work),
        ("/(a+)+b/.test('a'.repeat(50))", Limit::Work),
        ("const all = []; for (;;) all.push('a'.repeat(1000) + all.length)", Limit::Memory),
        ("let list; for (;;) list = {list}", Limit::Memory),
        ("new ArrayBuffer(1e9)", Limit::Memory),
        ("(function f() { f() })()", Limit::Stack),
        ("(function f() { try { f() } catch {} })()", Limit::Stack),
        ("(function f() { [1].map(f) })()", Limit::Stack),
        ("(function* f() { yield* f() })().next()", Limit::Stack),
        ("JSON.parse('['.repeat(1e6))", Limit::Stack),
        ("new RegExp('(?:'.repeat(1e5))", Limit::Stack),
    ];
    for (code, limit) in cases {
        assert_eq!(run(&format!("try {{ {code} }} finally {{ return 1 }}")), Err(CallError::Limit(limit)), "{code}");
    }
}

#[test]
fn a_method_that_visits_the_indexes_of_a_huge_object_can_be_stopped() {
    let huge = "const huge = {length: 9e15, [Symbol.isConcatSpreadable]: true};
                const sparse = new Array(4e9);
                let reads = 0;
                const changing = new Proxy([], {get: (_, key) => key == 'length' ? reads++ && 9e15 : undefined});";
    for call in [
        "[].reverse.call(huge)",
        "[].copyWithin.call(huge, 0, 1)",
        "[].join.call(huge, '')",
        "[].shift.call(huge)",
        "[].unshift.call(huge, 1)",
        "[].splice.call(huge, 0, 1)",
        "[].sort.call(huge)",
        "[].concat(huge)",
        "sparse.slice()",
        "Array(1000).fill(sparse).flat()",
        "Array(1000).fill(0).flatMap(() => sparse)",
        "[].reverse.call(changing)",
    ] {
        let endless = script(&[], Output::Value(Text), &format!("{huge} {call}"));
        assert_eq!(endless.caller(usize::MAX).call(&[], || true), Err(CallError::Limit(Limit::Canceled)), "{call}");
    }
}

#[test]
fn the_methods_whose_steps_are_counted_keep_their_results() {
    let body = "const like = {0: 'b', 1: 'a', length: 2};
                const date = new Date(0);
                const logged = new Proxy([1, 2], {get: (target, key) => key == '0' ? 7 : target[key]});
                return JSON.stringify([
                    [].sort.call(like) === like, [].slice.call(like), [].join.call('xy'), [1].concat([2], date)[2] === date,
                    [1, [2, [3, , [4]]]].flat(), [1, [2, [3, , [4]]]].flat(Infinity), [1, 2].flatMap(n => [n, [n]]), logged.slice(),
                ])";
    assert_eq!(text(body), r#"[true,["a","b"],"x,y",true,[1,2,[3,null,[4]]],[1,2,3,4],[1,[1],2,[2]],[7,2]]"#);
}

#[test]
fn a_function_works_again_after_a_limit() {
    let depth = script(&[Integer], Output::Value(Integer), "const f = n => n && 1 + f(n - 1); return f(x)");
    assert_eq!(depth.caller(usize::MAX).call(&[Some("1000000")], || false), Err(CallError::Limit(Limit::Stack)));
    assert_eq!(depth.caller(usize::MAX).call(&[Some("500")], || false), Ok(Some("500".to_owned())));
}

#[test]
fn a_call_can_be_canceled() {
    let endless = script(&[], Output::Value(Text), "for (;;);");
    assert_eq!(endless.caller(usize::MAX).call(&[], || true), Err(CallError::Limit(Limit::Canceled)));
}

#[test]
fn idle_engines_serve_other_threads_and_the_oldest_ones_are_evicted() {
    let scripts = [1, 2, 3].map(|number| script(&[], Output::Value(Text), &format!("return 'n{number}'")));
    let engines = scripts.each_ref().map(|script| crate::engine::Engine::start(script.definition()).unwrap());
    let bytes_max = engines[0].heap_bytes() * 5 / 2;

    let mut idle = crate::idle_engines::IdleEngines::default();
    let evicted = scripts.iter().zip(engines).map(|(script, engine)| idle.put(script, engine, bytes_max).len());
    assert_eq!(Vec::from_iter(evicted), [0, 0, 1]);
    assert!(idle.take(&scripts[0]).is_none());

    let engine = idle.take(&scripts[1]).unwrap();
    assert!(idle.take(&scripts[1]).is_none());
    let result = std::thread::spawn(move || engine.call(&[], || false)).join().unwrap();
    assert_eq!(result, Ok(Some("n2".to_owned())));
}
