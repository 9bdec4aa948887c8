//! Canonical texts, references, compatibility and limits in all three formats.

use daybook_types::SchemaType::{Avro, Json, Protobuf};
use daybook_types::{Schema, SchemaSource, SchemaType};

use crate::schema::{ParsedSchema, avro_text, protobuf_file, serialized_protobuf};

/// Texts are written with `'` for `"`.
fn source(of: SchemaType, text: &str, dependencies: &[(&str, &str)]) -> SchemaSource {
    let schema = |text: &str| Schema::new(of, text.replace('\'', "\"")).into();
    let dependencies = dependencies.iter().map(|(name, text)| ((*name).to_owned(), schema(text))).collect();
    SchemaSource { schema: schema(text), dependencies }
}

fn parsed(of: SchemaType, text: &str) -> ParsedSchema {
    ParsedSchema::new(&source(of, text, &[])).unwrap_or_else(|error| panic!("{error}: {text:.2000}"))
}

/// Each line has the writer, the reader, and `ok` or the rule with the field.
fn check(of: SchemaType, template: &str, table: &str) {
    for line in table.trim().lines() {
        let cells: Vec<_> = line.split('|').map(str::trim).collect();
        let [writer, reader] = [0, 1].map(|index| parsed(of, &template.replace('…', cells[index])));
        assert_eq!(writer.reads(&parsed(of, &writer.normalized), false), Ok(()), "{line}");

        let problem = reader.reads(&writer, false).err().map(|problem| format!("{} {}", problem.rule, problem.field));
        assert_eq!(problem.as_deref().unwrap_or("ok").trim(), cells[2], "{line}");
    }
}

#[test]
fn avro_compatibility() {
    let fields = "
        | {'name':'a','type':'int'} | READER_FIELD_MISSING_DEFAULT_VALUE a
        | {'name':'a','type':'int','default':1} | ok
        {'name':'a','type':'int'} | | ok
        {'name':'a','type':'int'} | {'name':'b','type':'long','aliases':['a']} | ok
        {'name':'a','type':'long'} | {'name':'a','type':'int'} | TYPE_MISMATCH a
        {'name':'a','type':['null','R']} | {'name':'a','type':['R','int','null']} | ok
        {'name':'a','type':['null','R']} | {'name':'a','type':['R','int']} | MISSING_UNION_BRANCH a";
    check(Avro, "{'type':'record','name':'R','fields':[…]}", fields);

    let types = "
        'array','items':'string' | 'array','items':'int' | TYPE_MISMATCH []
        'fixed','size':1 | 'fixed','size':2 | FIXED_SIZE_MISMATCH
        'enum','symbols':['A','B'] | 'enum','symbols':['A'] | MISSING_ENUM_SYMBOLS
        'enum','symbols':['A','B'] | 'enum','symbols':['A'],'default':'A' | ok";
    check(Avro, "['null',{'name':'T','type':…}]", types);
    check(
        Avro,
        "{'type':'fixed','size':1,'name':…}",
        "'a.X' | 'a.Y' | NAME_MISMATCH\n'a.X' | 'a.Y','aliases':['X'] | ok",
    );
}

#[test]
fn json_compatibility() {
    let table = "
        'type':'integer' | 'type':['null','number'] | ok
        'type':['null','string'] | 'type':'string' | TYPE_CHANGED p
        'maxLength':5 | 'maxLength':4 | CONSTRAINT_NARROWED p
        'minimum':5,'multipleOf':0.3 | 'minimum':4,'multipleOf':0.1 | ok
        'type':'string','enum':['a','b'] | 'type':'string','const':'a' | ENUM_ARRAY_NARROWED p
        'type':'object' | 'properties':{'a':{'type':'null'}} | PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL p.a
        'additionalProperties':false | 'properties':{'a':{'type':'null'}} | ok
        'patternProperties':{'^a':{'type':'null'}} | 'properties':{'ab':{'type':'null'}} | ok
        'properties':{'a':{}} | 'additionalProperties':false | PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL p.a
        'type':'object' | 'required':['a'] | REQUIRED_ATTRIBUTE_ADDED p.a
        'dependencies':{'a':['b']} | 'dependentRequired':{'a':['b','c']} | DEPENDENCY_ADDED p.a
        'items':[{'type':'null'}] | 'prefixItems':[{'type':'string'}] | TYPE_CHANGED p[0]
        'not':{'type':'integer'} | 'not':{'type':'number'} | NOT_TYPE_EXTENDED p
        'items':{'$ref':'#'} | 'items':{'oneOf':[{'type':'null'},{'$ref':'#'}]} | ok";
    check(Json, "{'properties':{'p':{…}}}", table);
}

#[test]
fn json_formats_names_and_contained_items() {
    let table = "
        'type':'string' | 'type':'string','format':'date' | CONSTRAINT_NARROWED p
        'type':'string','format':'date' | 'type':['string','null'],'format':'date' | ok
        'type':'string','format':'date' | 'type':'string' | ok
        'type':'integer','format':'int64' | 'type':'integer','format':'int32' | CONSTRAINT_NARROWED p
        'type':'string' | 'type':'string','contentEncoding':'base64' | CONSTRAINT_NARROWED p
        'format':'date' | 'format':'time' | NOT_COMPARED p
        'type':'object' | 'propertyNames':{'maxLength':3} | CONSTRAINT_NARROWED p
        'propertyNames':{'maxLength':2} | 'propertyNames':{'maxLength':3} | ok
        'type':'array' | 'contains':{'type':'null'} | CONSTRAINT_NARROWED p
        'contains':{'type':'integer'} | 'contains':{'type':'number'} | ok
        'contains':{'type':'number'} | 'contains':{'type':'integer'} | CONSTRAINT_NARROWED p
        'contains':true,'minContains':0 | 'contains':true | CONSTRAINT_NARROWED p
        'contains':{'type':'integer'},'maxContains':1 | 'contains':{'type':'number'},'maxContains':1 | CONSTRAINT_NARROWED p
        'type':'array','additionalItems':false | 'items':{'type':'null'} | TYPE_CHANGED p[]
        'const':1 | 'const':1,'enum':[2] | ENUM_ARRAY_NARROWED p";
    check(Json, "{'properties':{'p':{…}}}", table);
}

#[test]
fn json_pattern_properties() {
    let open = "
        | '^a':{'type':'null'} | PATTERN_PROPERTIES_ADDED ^a
        '^a':{'type':'null'} | | ok";
    check(Json, "{'patternProperties':{…}}", open);

    let closed = "
        | '^a':{'type':'null'} | ok
        '^a':{'type':'null'} | | PATTERN_PROPERTIES_REMOVED ^a
        | '^i':{'type':'null'} | TYPE_CHANGED ^i
        '^a':{'type':'string'} | '^a':{'type':'string'},'^b':{'type':'null'} | ok
        '^a':{'type':'string'} | '^a':{'type':'string'},'^b?a':{'type':'null'} | NOT_COMPARED ^b?a
        '^a':{'type':'string'} | '^a':{'type':'string'},'^ab':{'type':'null'} | NOT_COMPARED ^ab";
    check(Json, "{'properties':{'id':{'type':'string'}},'additionalProperties':false,'patternProperties':{…}}", closed);
}

#[test]
fn a_json_keyword_whose_effect_is_unknown_must_not_change() {
    let conditions = "
        'title':'' | 'if':{'required':['a']},'then':false | NOT_COMPARED
        'if':{'required':['a']},'then':false | 'title':'' | ok
        'if':{'required':['a']},'then':false | 'if':{'required':['a'],'title':''},'then':false | ok
        'if':{'required':['a']},'then':false | 'if':{'required':['b']},'then':false | NOT_COMPARED
        'if':true,'then':{'required':['a','b']} | 'if':true,'then':{'required':['a']} | ok
        'if':false,'else':{'required':['a']} | 'if':false,'else':{'required':['b']} | REQUIRED_ATTRIBUTE_ADDED b";
    check(Json, "{'type':'object',…}", conditions);

    let widened = "'integer' | 'number' | NOT_COMPARED";
    check(Json, "{'if':{'$ref':'#/d'},'then':false,'d':{'type':…}}", widened);

    let closed = "{'allOf':[{'properties':{…}}],'unevaluatedProperties':false}";
    check(
        Json,
        closed,
        "'a':true | | NOT_COMPARED\n'a':{'type':'null'} | 'a':{'type':['null','string']} | NOT_COMPARED",
    );

    let one_anchor = "{'$dynamicRef':'#n','d':{'$dynamicAnchor':'n','type':…}}";
    check(Json, one_anchor, "'integer' | 'number' | ok\n'number' | 'integer' | TYPE_CHANGED");
    let two_anchors = "{'$dynamicRef':'#n','d':{'$dynamicAnchor':'n'},'e':{'$dynamicAnchor':'n','type':…}}";
    check(Json, two_anchors, widened);
}

#[test]
fn protobuf_compatibility() {
    let table = "
        int32 a = 1; string b = 2; | uint64 renamed = 1; M c = 3; | ok
        int32 a = 1; | sint32 a = 1; | FIELD_SCALAR_KIND_CHANGED M.a
        repeated int32 a = 1; | int32 a = 1; | FIELD_NUMERIC_LABEL_CHANGED M.a
        M a = 1; | N a = 1; message N {} | FIELD_NAMED_TYPE_CHANGED M.a
        map<string, M> a = 1; | map<string, M> b = 1; | ok
        map<string, M> a = 1; | map<string, bool> a = 1; | FIELD_KIND_CHANGED M.AEntry.value
        message N {} | | MESSAGE_REMOVED M.N
        optional M a = 1; | oneof o { M a = 1; M b = 2; } | ok
        M a = 1; M b = 2; | oneof o { M a = 1; M b = 2; } | MULTIPLE_FIELDS_MOVED_TO_ONEOF M.b
        oneof o { M a = 1; M b = 2; } | oneof o { M a = 1; } | ONEOF_FIELD_REMOVED M.b";
    check(Protobuf, "syntax = 'proto3'; package p; message M { … }", table);
    check(Protobuf, "message M { … }", "| required M a = 1; | REQUIRED_FIELD_ADDED M.a");
}

#[test]
fn a_change_in_a_reference_is_found() {
    for (of, text, part, types, field) in [
        (Avro, "['P']", "{'type':'record','name':'P','fields':[{'name':'a','type':'…'}]}", ["int", "string"], "a"),
        (Json, "{'$ref':'./p#/$defs/x%20y'}", "{'$defs':{'x y':{'items':{'type':'…'}}}}", ["null", "string"], "[]"),
        (
            Protobuf,
            "import 'p'; message M { optional P p = 1; }",
            "message P { optional … a = 1; }",
            ["bool", "string"],
            "P.a",
        ),
    ] {
        let [old, new] =
            types.map(|name| ParsedSchema::new(&source(of, text, &[("p", &part.replace('…', name))])).unwrap());
        assert_eq!(new.reads(&old, false).unwrap_err().field, field);
        assert!(ParsedSchema::new(&source(of, text, &[])).err().unwrap().reason.contains("reference"));
    }
}

#[test]
fn canonical_texts_keep_attributes_and_the_order_of_fields() {
    let text = "{'fields': [{'type': 'F', 'x': 1, 'name': 'b'}, {'name': 'a', 'type': {'type': 'int'}}], 'name': 'n.R', 'type': 'record'}";
    let avro = source(Avro, text, &[("n.F", "{'type':'fixed','name':'n.F','size':2}")]);
    let expected = r#"{"type":"record","name":"R","namespace":"n","fields":[{"name":"b","type":"F","x":1},{"name":"a","type":"int"}]}"#;
    assert_eq!(ParsedSchema::new(&avro).unwrap().canonical, expected);
    assert_eq!(avro_text(&avro).unwrap(), expected.replace(r#""F""#, r#"{"type":"fixed","name":"F","size":2}"#));

    let json = parsed(Json, r"{ 'title': 'a \' b\\', 'enum': [1, 2] }");
    assert_eq!(json.canonical, r#"{"title":"a \" b\\","enum":[1,2]}"#);
    assert_eq!(json.normalized, r#"{"enum":[1,2],"title":"a \" b\\"}"#);
}

#[test]
fn a_protobuf_text_and_its_descriptor_have_one_canonical_text() {
    let text = r"package p; import 'confluent/meta.proto'; import public 'google/type/money.proto';
        option optimize_for = SPEED; // A comment.
        message M {
          message First {} map<string, First> m = 9; message Third {}
          optional string s_t = 2 [default = 'é\n', json_name = 'x', (confluent.field_meta).tags = 'PII'];
          optional bytes b = 3 [default = '\001', (confluent.field_meta) = { doc: '…', params: [{ key: 'k', value: 'v' }] }];
          oneof o { google.type.Money money = 5; E e = 4 [default = A]; }
          reserved 6 to 8; reserved 'old'; extensions 100 to max;
        }
        enum E { B = 1; A = -1 [deprecated = true]; }
        extend M { repeated sint32 more = 100; }
        service S { rpc Call(stream M) returns (M) { option deprecated = true; } }";
    let text = text.replace('…', &"long ".repeat(100));
    let serialized = |text: &str| serialized_protobuf(&source(Protobuf, text, &[])).unwrap();

    let schema = parsed(Protobuf, &text);
    assert_eq!(serialized(&schema.canonical), serialized(&text));
    assert_eq!(parsed(Protobuf, &serialized(&text)).canonical, schema.canonical);

    let file = protobuf_file(&source(Protobuf, &schema.normalized, &[])).unwrap();
    let nested = file.file_descriptor_proto().message_type[0].nested_type.iter().map(|inner| inner.name());
    assert_eq!(nested.collect::<Vec<_>>(), ["First", "MEntry", "Third"]);
}

#[test]
fn deep_and_long_input_does_not_overflow_the_stack() {
    let many = |text: &str| text.repeat(100_000);
    let option = |value: String| format!("import 'confluent/meta.proto'; option (confluent.file_meta){value};");
    for text in
        [many("message M {"), many("a") + ";", option(many(" . a") + " = 1"), option(format!("= {{{}}}", many("a <")))]
    {
        assert!(protobuf_file(&source(Protobuf, &text, &[])).unwrap_err().reason.contains("more than"));
    }
    for text in
        [many("\n") + ";", many(" /**/"), format!("//{}", many("é")), option(format!("= {{ doc: '{}' }}", many("é")))]
    {
        parsed(Protobuf, &text);
    }

    let links: String =
        (0..5_000).map(|n| format!("'{n}':{{'properties':{{'a':{{'$ref':'#/{}'}}}}}},", n + 1)).collect();
    let chain = parsed(Json, &format!("{{{links}'5000':true,'$ref':'#/0'}}"));
    assert_eq!(chain.reads(&chain, false).unwrap_err().rule, "TOO_COMPLEX");
}

#[test]
fn a_damaged_text_is_refused_or_has_a_stable_canonical_form() {
    for (of, text) in [
        (
            Avro,
            "{'type':'record','name':'n.R','fields':[{'name':'a','type':['R',{'type':'enum','name':'.E','symbols':['A']}]}]}",
        ),
        (Json, r"{'type':['array'],'items':[{'$ref':'#/d'}],'d':{'patternProperties':{'\\d':{'not':{'$ref':'#'}}}}}"),
        (Protobuf, r"package p; /* c */ message M { map<bool, .p.M> m = 1 [json_name = '\x41']; reserved 2 to 3; }"),
    ] {
        for (at, replacement) in (0..text.len()).flat_map(|at| ["", "é", "'", "\\", ".", "0", "}"].map(|new| (at, new)))
        {
            let damaged = [&text[..at], replacement, &text[at + 1..]].concat();
            match ParsedSchema::new(&source(of, &damaged, &[])) {
                Ok(schema) => assert_eq!(parsed(of, &schema.canonical).normalized, schema.normalized, "{damaged}"),
                Err(error) => assert_ne!(error.reason, "the parser failed", "{damaged}"),
            }
        }
    }
}
