use std::io::Cursor;

use embergrid_base::row::{self, RowRef, Writer};
use embergrid_core::partition::RecordOp;
use embergrid_row_files::{Dialect, Format, Shape};
use embergrid_types::{Key, KeyRef, Timestamp};
use prost::Message as _;
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, EnumValueDescriptorProto, FieldDescriptorProto,
    FileDescriptorProto, FileDescriptorSet,
    field_descriptor_proto::{Label, Type},
};
use serde_json::{Value, json};

use super::*;

const MAP: &str = "
key = { name = 'id', type = 'i64', affinity = 'card' }
columns = [
  { name = 'card', type = 'str' }, { name = 'amount', type = 'f64' },
  { name = 'at', type = 'timestamp', nullable = true }, { name = 'note', type = 'str', nullable = true },
  { name = 'blob', type = 'bytes', nullable = true }, { name = 'v', type = 'vector<f32,2>', nullable = true },
  { name = 'n', type = 'i64', nullable = true },
  { name = 'ids', type = 'list<i64>', nullable = true }, { name = 'tags', type = 'list<str>', nullable = true },
]
scores = [{ name = 'fraud', type = 'f32' }]
";
const TEXT: &str = r"encoding = 'text'
pattern = '^(?<id>[0-9]+) (?<card>\S+) (?<amount>\S+)(?: (?<note>.*))?$'";
const CSV: &str = "encoding = 'csv'\nheader = ['id', 'card', 'amount', 'note']";

fn metadata(key: &[u8]) -> Metadata<'_> {
    Metadata {
        key: Some(key),
        time: Some(Timestamp(1_700_000_000_000)),
        id: Some(&"p/3/17"),
        ..Metadata::of("payments")
    }
}

fn key(id: i64, card: &str) -> Key {
    Key::new(KeyRef::I64(id), Some(card.as_bytes())).unwrap()
}

fn source(spec: &str) -> SourceDefinition {
    SourceDefinition::from_toml(MAP, spec)
}

fn decoder(spec: &str) -> Decoder {
    Decoder::new(&source(spec)).unwrap()
}

/// The values of a put that are not null.
fn values(decoded: Result<Option<Decoded>>) -> Value {
    let RecordOp::Put(packed) = decoded.unwrap().unwrap().op else { panic!("expected a put") };
    let source = source("");
    let row = RowRef::new(source.map.map.schema().unwrap(), &packed).unwrap();
    row::to_json(row).into_iter().filter(|(_, value)| !value.is_null()).collect()
}

/// Asserts that the decoder and `map load` agree on each record, and that they accept the first `valid` ones.
fn assert_alike(format: Format, header: &str, records: &[String], valid: usize) {
    let source = source(if format == Format::Csv { "encoding = 'csv'" } else { "" });
    let shape = Shape {
        schema: source.map.map.schema().unwrap().clone(),
        key: "id".into(),
        key_kind: source.map.map.key_kind,
        ignored: Vec::new(),
        model_inputs: Vec::new(),
        writer: Writer::Client,
        writable: Vec::new(),
        dialect: Dialect::default(),
    };
    let mut decoder = Decoder::new(&source).unwrap();
    decoder.read_header("f.csv", header.as_bytes()).unwrap();
    for (at, record) in records.iter().enumerate() {
        let file = Box::new(Cursor::new(format!("{header}\n{record}\n")));
        let loaded =
            embergrid_row_files::read(file, format, &shape).unwrap().next().unwrap().ok().map(|line| {
                let key =
                    row::with_affinity(line.key, RowRef::new(&shape.schema, &line.row).unwrap()).unwrap();
                (key, RecordOp::Put(line.row.into()))
            });
        let decoded = decoder.decode(&metadata(b""), record.as_bytes()).ok().flatten();
        assert_eq!(decoded.map(|decoded| (decoded.key, decoded.op)), loaded, "{record}");
        assert_eq!(loaded.is_some(), at < valid, "{record}");
    }
}

#[test]
fn json_converts_as_in_map_load() {
    let valid = [
        r#""amount": "NaN", "note": "a\n\u00e9""#,
        r#""amount": Infinity, "n": NaN"#,
        r#""amount": 18446744073709551616, "n": 3.0"#,
        r#""at": "2024-02-29T13:00:00.25+01:00", "blob": "AP8=""#,
        r#""at": 1709208000250, "v": [1, "NaN"], "note": """#,
        r#""n": "1850000000000000123""#,
        r#""id": "8", "note": null"#,
        r#""ids": [9007199254740993, "2"], "tags": ["a\n", ""]"#,
        r#""ids": [], "tags": null"#,
    ];
    let invalid = [
        r#""amount": 18446744073709551617"#,
        r#""amount": 9007199254740993"#,
        r#""amount": "1,5""#,
        r#""amount": null"#,
        r#""v": [1, 100000000000000000000001]"#,
        r#""v": [1, 100000000000000000000]"#,
        r#""v": [1]"#,
        r#""ids": [1, null]"#,
        r#""ids": [1.5]"#,
        r#""ids": [18446744073709551616]"#,
        r#""tags": [["a"]]"#,
        r#""at": 1709208000"#,
        r#""n": 1.5"#,
        r#""n": {"a": 1}"#,
        r#""blob": "*""#,
        r#""id": 7.5"#,
        r#""id": null"#,
        r#""n": }"#,
    ];
    let record = |members| format!(r#"{{"id": 7, "card": "c", "amount": 1, {members}}}"#);
    assert_alike(Format::Jsonl, "", &Vec::from_iter(valid.iter().chain(&invalid).map(record)), valid.len());
}

#[test]
fn csv_converts_as_in_map_load() {
    let records = [
        "7,c,1.5,1709208000250,\"a, \"\"b\"\"\nc\",AP8=,1,2",
        " 7 , c , nan , ,\"\",,,",
        "\"7\",\"c\",\"1\",\"\",\"\",\"\",\"\",\"\"",
        "7,NA,1e3,2024-02-29T13:00:00Z, , ,0.1,inf",
        ",c,1,,,,,",
        "7,,1,,,,,",
        "7,c,NA,,,,,",
        "7,c,9007199254740993,,,,,",
        "7,c,1,,,,1,",
        "7,c,1",
        "7,c,1,,,,,,,,",
        "7,c,1,,\"open,,,",
        "7,c,1,,\"a\"b,,,",
    ];
    assert_alike(Format::Csv, "id,card,amount,at,note,blob,v_0,v_1", &records.map(String::from), 4);
    let exported = ["7;c;1;\"\";\"\";[1, 2];3".to_owned()];
    assert_alike(Format::Csv, "id;card;amount;note;blob;v;__version", &exported, 1);
}

#[test]
fn columns_name_paths_and_properties() {
    let mut decoder =
        decoder("columns = { amount = 'total.value', n = 'a.b', card = '@key', at = '@time', note = '@id' }");
    let mut decode = |record: &str| decoder.decode(&metadata(b"c"), record.as_bytes());
    let nested = r#"{"id": 7, "total": {"x": [[{}]], "value": 2}, "a": null, "fraud": 0.5, "other": 1}"#;
    let expected = json!({"card": "c", "amount": 2.0, "at": "2023-11-14T22:13:20Z", "note": "p/3/17"});
    assert_eq!(decode(nested).unwrap().unwrap().key, key(7, "c"));
    assert_eq!(values(decode(nested)), expected);
    assert_eq!(values(decode(&format!("\0\0\0\0\x01{nested}"))), expected);
    assert_eq!(values(decode(r#"{"id": 7, "total.value": 2, "total": {"value": 3}}"#)), expected);
    let deep = format!(r#"{{"id": 7, "total": {}}}"#, "[".repeat(100_000));
    assert!(decode(&deep).unwrap_err().message.contains("not a JSON object"));
}

#[test]
fn a_definition_that_cannot_work_is_rejected() {
    for (map, spec, expected) in [
        (MAP, "columns = { amont = 'x' }", "did you mean `amount`?"),
        (MAP, "columns = { fraud = 'x' }", "only Embergrid writes"),
        (MAP, "encoding = 'csv'\nheader = ['id', 'card']", "the header has no field `amount`"),
        (MAP, "encoding = 'text'\npattern = '(?<id>.)'", "`pattern` has no field `card`"),
        (MAP, "encoding = 'text'\npattern = '('", "not a regular expression"),
        (MAP, "encoding = 'text'\npattern = '(a{1000}){1000}'", "too large"),
        ("kind = 'plain'", "", "has no name"),
        ("kind = 'plain'", "write = 'update'\ncolumns = { key = '@key' }", "no columns to update"),
    ] {
        let error = Decoder::new(&SourceDefinition::from_toml(map, spec)).err().expect(expected).to_string();
        assert!(error.contains(expected), "{error:?} lacks {expected:?}");
    }
}

#[test]
fn an_update_sets_only_the_columns_of_its_record() {
    let source = source("write = 'update'");
    let mut decoder = Decoder::new(&source).unwrap();
    let mut decode = |record: &str| decoder.decode(&metadata(b""), record.as_bytes());
    let update = decode(r#"{"id": 7, "card": "c", "note": null, "n": 5}"#).unwrap().unwrap();
    assert_eq!(update.key, key(7, "c"));
    let stored = self::decoder(CSV).decode(&metadata(b""), b"7,c,2,old").unwrap().unwrap();
    let (RecordOp::Update(patch), RecordOp::Put(row)) = (update.op, stored.op) else {
        panic!("wrong operations")
    };
    let patched = patch.apply(RowRef::new(source.map.map.schema().unwrap(), &row).unwrap()).unwrap();
    let patched = Decoded { op: RecordOp::Put(patched.into()), ..update };
    assert_eq!(values(Ok(Some(patched))), json!({"card": "c", "amount": 2.0, "n": 5}));
    assert!(decode(r#"{"id": 7, "n": 5}"#).unwrap_err().message.contains("affinity"));
    assert!(decode(r#"{"id": 7, "card": "c"}"#).unwrap_err().message.contains("sets no column"));
}

#[test]
fn a_plain_map_takes_the_bytes_of_the_record() {
    for (field, record, key) in [("@key", &b"\xff"[..], "k"), ("user.id", br#"{"user": {"id": 7}}"#, "7")] {
        let source =
            SourceDefinition::from_toml("kind = 'plain'", &format!("columns = {{ key = '{field}' }}"));
        let decoded = Decoder::new(&source).unwrap().decode(&metadata(b"k"), record).unwrap().unwrap();
        assert_eq!((decoded.key.payload(), decoded.op), (KeyRef::Str(key), RecordOp::Put(record.into())));
    }
}

#[test]
fn a_tombstone_needs_key_and_affinity() {
    let removal = decoder("").tombstone(&metadata(br#"{"id": 7, "card": "c"}"#)).unwrap().unwrap();
    assert_eq!((removal.key, removal.op), (key(7, "c"), RecordOp::Remove));
    assert_eq!(
        decoder("columns = { card = '@topic' }").tombstone(&metadata(b"7")).unwrap().unwrap().key,
        key(7, "payments")
    );
    assert!(decoder("").tombstone(&metadata(b"7")).unwrap_err().message.contains("`card` is missing"));
}

#[test]
fn a_tombstone_with_a_serialized_key_is_rejected() {
    let map = "key = { name = 'id', type = 'str' }\ncolumns = [{ name = 'n', type = 'i64' }]";
    let decoder = Decoder::new(&SourceDefinition::from_toml(map, "")).unwrap();
    assert_eq!(decoder.tombstone(&metadata(b"abc")).unwrap().unwrap().key.payload(), KeyRef::Str("abc"));
    for key in [&b"\0\0\0\0\x07\x06abc"[..], b"\x0a\x03abc"] {
        assert!(decoder.tombstone(&metadata(key)).unwrap_err().message.contains("binary"));
    }
}

#[test]
fn the_hint_for_a_time_in_another_unit_shows_the_expression() {
    let record = br#"{"id": 7, "card": "c", "amount": 1, "at": 1709208000}"#;
    let hint = decoder("").decode(&metadata(b""), record).unwrap_err().hint.unwrap();
    assert!(hint.contains(r#"`columns.at = "to_timestamp(at)"`"#), "{hint}");
    assert_eq!(
        values(decoder("columns.at = 'to_timestamp(at)'").decode(&metadata(b""), record))["at"],
        "2024-02-29T12:00:00Z"
    );
}

#[test]
fn text_takes_the_named_groups() {
    let mut decoder = decoder(TEXT);
    let mut decode = |line: &str| decoder.decode(&metadata(b""), line.as_bytes());
    assert_eq!(values(decode("7 c 1.5 a b")), json!({"card": "c", "amount": 1.5, "note": "a b"}));
    assert_eq!(values(decode("7 c 1.5")), json!({"card": "c", "amount": 1.5}));
    assert!(decode("seven").unwrap_err().message.contains("does not match"));
}

/// The descriptor set of `shop.Payment`, the second message of its file.
fn descriptor_set() -> Vec<u8> {
    let message = |name: &str, fields: &[(&str, Type, &str)]| {
        let field = |(&(name, kind, type_name), number): (&(&str, Type, &str), i32)| FieldDescriptorProto {
            name: Some(name.into()),
            number: Some(number),
            label: Some(if ["v", "seen"].contains(&name) { Label::Repeated } else { Label::Optional }.into()),
            r#type: Some(kind.into()),
            type_name: (!type_name.is_empty()).then(|| type_name.into()),
            ..Default::default()
        };
        let field = fields.iter().zip(1..).map(field).collect();
        DescriptorProto { name: Some(name.into()), field, ..Default::default() }
    };
    let file = |package: &str, message_type| FileDescriptorProto {
        name: Some(format!("{package}.proto")),
        package: Some(package.into()),
        syntax: Some("proto3".into()),
        message_type,
        ..Default::default()
    };
    let timestamp = message("Timestamp", &[("seconds", Type::Int64, ""), ("nanos", Type::Int32, "")]);
    let google =
        file("google.protobuf", vec![timestamp, message("Int64Value", &[("value", Type::Int64, "")])]);
    let payment = [
        ("id", Type::Uint64, ""),
        ("card", Type::String, ""),
        ("amount", Type::Double, ""),
        ("at", Type::Message, ".google.protobuf.Timestamp"),
        ("note", Type::Enum, ".shop.Channel"),
        ("n", Type::Message, ".google.protobuf.Int64Value"),
        ("v", Type::Float, ""),
        ("seen", Type::Int64, ""),
    ];
    let mut shop = file("shop", vec![message("Other", &[]), message("Payment", &payment)]);
    let value = |(name, number): (&str, i32)| EnumValueDescriptorProto {
        name: Some(name.into()),
        number: Some(number),
        options: None,
    };
    let value = [("WEB", 0), ("SHOP", 1)].map(value).into();
    shop.enum_type.push(EnumDescriptorProto { name: Some("Channel".into()), value, ..Default::default() });
    shop.dependency.push("google.protobuf.proto".into());
    FileDescriptorSet { file: vec![google, shop] }.encode_to_vec()
}

fn protobuf_decoder() -> Decoder {
    let mapping = source("").mapping().unwrap();
    let reader = ProtobufReader::new(&mapping, &descriptor_set(), "shop.Payment").unwrap();
    Decoder { mapping, reader: Reader::Protobuf(reader), debezium: None }
}

/// A payment after Confluent's prefix, with all fields but `amount`.
const PAYMENT: &[u8] =
    b"\0\0\0\0\x09\x02\x02\x08\x07\x12\x01c\x22\x02\x08\x3c\x28\x01\x32\0\x3a\x08\0\0\x80\x3f\0\0\0\x40";

#[test]
fn protobuf_has_defaults_enums_and_well_known_types() {
    let mut decoder = protobuf_decoder();
    let mut decode = |record: &[u8]| decoder.decode(&metadata(b""), record);
    let full = json!({"card": "c", "amount": 0.0, "at": "1970-01-01T00:01:00Z", "note": "SHOP", "n": 0, "v": [1.0, 2.0]});
    assert_eq!(values(decode(PAYMENT)), full);
    assert_eq!(values(decode(&PAYMENT[7..])), full);
    assert_eq!(values(decode(b"\x12\x01c")), json!({"card": "c", "amount": 0.0, "note": "WEB"}));
    assert!(decode(b"\0\0\0\0\x09\0\x12\x01c").unwrap_err().message.contains("another message"));
    assert!(decoder.check_message_indexes(&[2, 2]).is_ok());
    for indexes in [&[][..], &[0], &[2, 4], &[4, 2, 0]] {
        assert!(decoder.check_message_indexes(indexes).is_err(), "{indexes:?}");
    }
}

#[test]
fn a_repeated_field_fills_a_list_and_is_empty_if_unset() {
    let decode = |spec: &str, record: &[u8]| {
        let mapping = source(&format!("columns.ids = 'seen'\n{spec}")).mapping().unwrap();
        let reader = ProtobufReader::new(&mapping, &descriptor_set(), "shop.Payment").unwrap();
        Decoder { mapping, reader: Reader::Protobuf(reader), debezium: None }.decode(&metadata(b""), record)
    };
    assert_eq!(
        values(decode("", b"\x12\x01c\x42\x05\x07\x81\x80\x80\x08"))["ids"],
        json!([7, (1 << 24) + 1])
    );
    assert_eq!(values(decode("", b"\x12\x01c"))["ids"], json!([]));

    let error = decode("write = 'update'\nset = ['ids']", b"\x12\x01c").unwrap_err();
    assert!(error.message.contains("sets no column"), "{error}");
}

#[test]
fn a_descriptor_set_of_an_edition_is_rejected() {
    let mut set = FileDescriptorSet::decode(&descriptor_set()[..]).unwrap();
    set.file[1].syntax = Some("editions".into());
    let mapping = source("").mapping().unwrap();
    let error = ProtobufReader::new(&mapping, &set.encode_to_vec(), "shop.Payment").err().unwrap();
    assert!(error.message.contains("`shop.proto` has the syntax `editions`"), "{error}");
}

#[test]
fn mutated_records_never_panic_nor_pass_an_invalid_row() {
    let json = br#"{"id": 7, "card": "c\u00e9", "total": {"value": 1e3}, "v": [1, Infinity], "blob": "AP8=", "at": 0}"#;
    let source = source("");
    let schema = source.map.map.schema().unwrap();
    let mut random = fastrand::Rng::with_seed(43);
    for (mut decoder, original) in [
        (decoder("columns = { amount = 'total.value' }"), &json[..]),
        (decoder(CSV), "7,\"c\"\"é\",1.5,\"a\nb\"".as_bytes()),
        (decoder(TEXT), "7 cé 1.5 a b".as_bytes()),
        (protobuf_decoder(), PAYMENT),
    ] {
        let mut accepted = 0;
        for _ in 0..5_000 {
            let mut record = original.to_vec();
            for _ in 0..random.usize(1..4) {
                let at = random.usize(..record.len());
                match random.u8(..3) {
                    0 => record[at] = random.u8(..),
                    1 => record.insert(at, original[random.usize(..original.len())]),
                    _ => record = [&record[..at], &record[at + 1..]].concat(),
                }
            }
            if let Ok(Some(Decoded { key, op: RecordOp::Put(packed), .. })) =
                decoder.decode(&metadata(b""), &record)
            {
                row::check(schema, RowRef::new(schema, &packed).unwrap(), Writer::Client).unwrap();
                row::require_affinity(schema, &key).unwrap();
                accepted += 1;
            }
        }
        assert!((1..5_000).contains(&accepted), "{accepted} of {original:?}");
    }
}
