use embergrid_base::row::{Column, Kind, ListKind, RowRef, to_json, to_row};
use embergrid_types::{KeyRef, RowVersion, SchemaId};
use serde_json::json;

use super::*;

fn shape() -> Shape {
    let columns = vec![
        Column::new("amount", Kind::F64).range(0.0, None),
        Column::new("note", Kind::Str).nullable(),
        Column::new("v", Kind::Vector(2)).nullable(),
        Column::score("fraud", Kind::F32),
    ];
    Shape {
        schema: Arc::new(Schema::new(SchemaId(1), columns).expect("a schema")),
        key: "id".to_owned(),
        key_kind: Some(KeyKind::I64),
        ignored: vec!["extra".to_owned()],
        model_inputs: Vec::new(),
        writer: Writer::Client,
        writable: Vec::new(),
        dialect: Dialect::default(),
    }
}

/// Each line as `number key row`, or its error with the hint.
fn lines(text: &'static str, format: Format) -> Vec<String> {
    let shape = shape();
    match read(Box::new(text.as_bytes()), format, &shape) {
        Ok(lines) => lines.map(|line| show(line, &shape.schema)).collect(),
        Err(error) => vec![show(Err(error.into()), &shape.schema)],
    }
}

fn show(line: Parsed, schema: &Schema) -> String {
    match line.map_err(Error::from) {
        Ok(line) => {
            let KeyRef::I64(key) = line.key.payload() else { panic!("an i64 key") };
            let row = to_json(RowRef::new(schema, &line.row).expect("a row"));
            format!("{} {key} {}", line.number, serde_json::Value::Object(row))
        }
        Err(error) => format!("{} ({})", error.message, error.hint.unwrap_or_default()),
    }
}

#[test]
fn csv_is_read_by_its_header() {
    let text = "\u{feff}id,amount,extra,note,v_0,v_1\r\n7,1.5,x,\"a, b\",1,2\r\n8,2,,,,\r\n";
    assert_eq!(
        lines(text, Format::Csv),
        [
            r#"2 7 {"amount":1.5,"fraud":null,"note":"a, b","v":[1.0,2.0]}"#,
            r#"3 8 {"amount":2.0,"fraud":null,"note":null,"v":null}"#,
        ]
    );
}

#[test]
fn a_broken_line_is_named_and_the_next_is_read() {
    let text = "id,amount\n1,2\nx,3\n3,oops\n4\n5,-1\n6,7\n";
    let lines = lines(text, Format::Csv);
    assert_eq!(lines[1], "line 3: column `id`: the key \"x\" is not an integer (the map's keys are i64)");
    assert!(lines[2].starts_with("line 4: the column `amount` is f64, not"), "{}", lines[2]);
    assert_eq!(
        lines[3],
        "line 5: expected 2 cells as in the header, got 1 (check for an unquoted comma, or a quote that is left open)"
    );
    assert!(lines[4].starts_with("line 6: the column `amount`"), "{}", lines[4]);
    let with_crlf = "id,amount\r\n1,2\r\nx,3\r\n";
    assert!(self::lines(with_crlf, Format::Csv)[1].starts_with("line 3: column `id`"));
    assert_eq!(lines[5], r#"7 6 {"amount":7.0,"fraud":null,"note":null,"v":null}"#);
}

#[test]
fn a_header_that_does_not_fit_is_rejected_at_once() {
    for (text, rejection) in [
        ("idd,amount\n", "the header has no column `id` for the key (did you mean `--key idd`?)"),
        (
            "id,amuont\n",
            "the map has no column `amuont` (did you mean `amount`? Or leave it out with `--ignore-columns amuont`)",
        ),
        (
            "id,amount,fraud\n",
            "the column `fraud` is a score: only Embergrid writes it (leave it out with `--ignore-columns fraud`)",
        ),
        (
            "id,note\n",
            "the header has no column `amount` (the map's schema requires it; `nullable = true` would make it optional)",
        ),
        (
            "id,amount,amount\n",
            "the map has no column `amount.1` (did you mean `amount`? Or leave it out with `--ignore-columns amount.1`)",
        ),
        ("id,amount,v_0\n", "the header has 1 elements of the column `v`, which is vector<f32,2> ()"),
        (
            "id,amount,v_1,v_0\n",
            "the column `v_1` is out of order (list the elements of a vector in order, starting with _0)",
        ),
    ] {
        assert_eq!(lines(text, Format::Csv), [rejection]);
    }
}

#[test]
fn habits_of_spreadsheets_and_pandas_are_read() {
    let text = "sep=;\r\n;id;amount;note\r\n0;7;1;\"\"\r\n;;;\r\n1;8;2;\"open\r\n2;9;3;x\r\n";
    assert_eq!(
        lines(text, Format::Csv),
        [
            r#"3 7 {"amount":1.0,"fraud":null,"note":null,"v":null}"#,
            "line 5: a quote is left open until the end of the file ()"
        ]
    );
}

#[test]
fn jsonl_is_read_line_by_line() {
    let text = "{\"id\": 7, \"amount\": 1.5, \"extra\": 1}\n\nnonsense\n{\"amount\": 1}\n{\"id\": 8, \"amount\": 2, \"v\": [1, 2]}";
    let lines = lines(text, Format::Jsonl);
    assert_eq!(lines[0], r#"1 7 {"amount":1.5,"fraud":null,"note":null,"v":null}"#);
    assert!(lines[1].starts_with("line 3: not a JSON object: "), "{}", lines[1]);
    assert_eq!(lines[2], "line 4: the key `id` is missing ()");
    assert_eq!(lines[3], r#"5 8 {"amount":2.0,"fraud":null,"note":null,"v":[1.0,2.0]}"#);
}

#[test]
fn a_line_without_end_is_rejected_before_it_fills_the_memory() {
    let endless = || std::io::Cursor::new(b"id,amount\n1,\"").chain(std::io::repeat(b'x'));
    let mut lines = read(Box::new(endless()), Format::Csv, &shape()).expect("a header");
    let Some(Err(Fault::Input(error))) = lines.next() else { panic!("the line is too long") };
    assert!(error.message.contains("more than 16777216 bytes"), "{}", error.message);
    assert!(lines.next().is_none());
    let mut lines = read(Box::new(std::io::repeat(b'x')), Format::Jsonl, &shape()).expect("no header");
    let Some(Err(Fault::Input(error))) = lines.next() else { panic!("the line is too long") };
    assert!(error.message.contains("more than 16777216 bytes"), "{}", error.message);
    assert!(lines.next().is_none());
}

#[test]
fn the_name_of_a_file_says_its_format() {
    assert_eq!(Format::of(Path::new("a/b.csv")), Ok(Format::Csv));
    assert_eq!(Format::of(Path::new("b.jsonl")), Ok(Format::Jsonl));
    assert!(Format::of(Path::new("b.txt")).is_err());
}

/// One letter per line: `r` for a row, `l` for a fault of the line, `F` for a fault of the file.
fn outcomes(text: &'static str, format: Format, shape: &Shape) -> String {
    let letter = |line: Parsed| match line {
        Ok(_) => 'r',
        Err(Fault::Row(_)) => 'l',
        Err(Fault::Input(_)) => 'F',
    };
    read(Box::new(text.as_bytes()), format, shape)
        .map_or_else(|_| "header".to_owned(), |lines| lines.map(letter).collect())
}

#[test]
fn a_quote_that_may_have_swallowed_rows_is_a_fault_of_the_file() {
    for (text, expected) in [
        ("id,amount,note\n1,1,27\" wide\n2,2,\"a \"\"b\"\"\nc\"\r\n3,3,\"\"", "rrr"),
        ("id,amount,note\n1,1,x\n2,2,\"open\n3,3,a \"b\" c\n4,4,x\n", "rF"),
        ("id,note,amount\n1,\"open,1\n2,x,2\"\n3,x,3\n", "Fr"),
    ] {
        assert_eq!(outcomes(text, Format::Csv, &shape()), expected, "{text}");
    }
}

#[test]
fn the_provenance_of_scores_is_passed_over_in_any_file() {
    let text = "id,amount,__model.risk,__unscored.risk\n1,2,risk@1,\n2,3,,late\n";
    assert_eq!(outcomes(text, Format::Csv, &shape()), "rr");
    let text = r#"{"id": 1, "amount": 2, "__model.risk": null, "__unscored.risk": "late"}"#;
    assert_eq!(outcomes(text, Format::Jsonl, &shape()), "r");
}

#[test]
fn missing_keys_do_not_overwrite_each_other() {
    let shape = Shape { key_kind: Some(KeyKind::Str), ..shape() };
    assert_eq!(outcomes("id,amount\n,1\n  ,2\n\"\",3\n\"\",4\n", Format::Csv, &shape), "llrl");
    assert_eq!(outcomes("\"id\",\"amount\"\n\"\",\"1\"\n", Format::Csv, &shape), "l");
    let export = "id,__affinity,amount,__version\n\"\",a,1,1\n\"\",b,1,1\n ,,1,1\n,,1,1\n";
    assert_eq!(outcomes(export, Format::Csv, &shape), "rrrl");
    let text = r#"{"id": "", "amount": 1}
        {"id": "", "amount": 2}
        {"id": null, "amount": 3}
        {"id": 123456789012345678901, "amount": 4}"#;
    assert_eq!(outcomes(text, Format::Jsonl, &shape), "rlll");
}

#[test]
fn words_for_null_are_no_keys() {
    let text = "id,amount\n\\N,1\nNA,2\n\\N,3\n\"\\N\",4\n";
    let mut shape = Shape { key_kind: Some(KeyKind::Str), ..shape() };
    assert_eq!(outcomes(text, Format::Csv, &shape), "rrlr");
    shape.dialect.nulls.push("\\N".to_owned());
    assert_eq!(outcomes(text, Format::Csv, &shape), "lrlr");
    shape.dialect.verbatim.push("id".to_owned());
    assert_eq!(outcomes(text, Format::Csv, &shape), "rrrr");
}

#[test]
fn a_column_that_a_model_reads_must_be_there() {
    let shape = Shape { model_inputs: vec![1, 2], ..shape() };
    assert_eq!(outcomes("id,amount,note\n1,1,x\n", Format::Csv, &shape), "header");
    assert_eq!(outcomes("id,amount,note,v_0,v_1\n1,1,,,\n", Format::Csv, &shape), "r");
    let text = r#"{"id": 1, "amount": 1, "note": null, "v": NaN, "extra": 123456789012345678901}
        {"id": 2, "amount": 123456789012345678901, "note": null, "v": null}
        {"id": 3, "amount": 1, "v": null}"#;
    assert_eq!(outcomes(text, Format::Jsonl, &shape), "rlF");
}

#[test]
fn lists_come_back_from_an_export_in_every_format() {
    let kinds = [("ids", ListKind::I64), ("tags", ListKind::Str)];
    let columns = kinds.map(|(name, kind)| Column::new(name, Kind::List(kind)).nullable());
    let schema = Arc::new(Schema::new(SchemaId(1), columns.into()).unwrap());
    let shape = Shape { schema: schema.clone(), ..shape() };
    let rows = [
        json!({"ids": [], "tags": null}),
        json!({"ids": [i64::MIN, 108_775_015, i64::MAX], "tags": ["", "null", "a,\"b\n"]}),
        json!({"ids": null, "tags": []}),
        json!({"ids": [7], "tags": ["7"]}),
    ];
    let rows = rows.map(|row| to_row(&schema, &row).unwrap());

    for format in [Format::Csv, Format::Jsonl, Format::Parquet] {
        let key_name = Some(shape.key.clone());
        let map =
            ExportedMap { schema: schema.clone(), key_name, key_kind: shape.key_kind, bindings: Vec::new() };
        let mut exporter = Exporter::new(map, format).unwrap();
        let mut bytes = exporter.header();
        for (id, row) in (0_i64..).zip(&rows) {
            let row = RowRef::new(&schema, row).unwrap();
            bytes.extend(exporter.push(&Key::from(id), row, RowVersion(1), &|_| None).unwrap());
        }
        bytes.extend(exporter.finish().unwrap());

        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        let lines = read_path(file.path(), format, &shape).unwrap();
        assert_eq!(lines.map(|line| line.unwrap().row).collect::<Vec<_>>(), rows, "{format:?}");
    }
}
