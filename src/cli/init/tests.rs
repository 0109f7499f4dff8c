use std::path::Path;

use embergrid_api::resource::{binding::BindingFile, map::MapSpec};
use embergrid_base::row::{Column, Kind, Schema};
use embergrid_catalog::{ElementKind, Manifest, OutputRole, OutputSignature};
use embergrid_engine::{DType, Dim, Port};
use embergrid_row_files::Dialect;
use embergrid_types::{KeyKind, SchemaId};

use super::{features::Found, scores::Score, table::Key, *};
use crate::rows::dialect_options;

const ROWS: &str = "\u{feff}id,a,flag,Mean Size,when,note,target\r\n\
    1,1.5,true,10,2024-01-01T00:00:00Z,x,0\r\n\
    2,,false,20,2024-01-02T00:00:00Z,,1\r\n\
    3,2.5,true,30,2024-01-02T00:00:00Z,z,1\r\n";

fn table(text: &'static str, key: Option<&str>) -> Table {
    Table::parse(text.as_bytes(), "things", key, Dialect::default()).unwrap()
}

fn port(name: &str, dtype: DType, width: usize) -> Port {
    Port { name: name.into(), dtype, shape: vec![Dim::Named("N".into()), Dim::Fixed(width)], labels: None }
}

fn found(table: &Table, ports: &[Port]) -> Vec<(Vec<String>, Found)> {
    let features = Features::find(table, ports, Trained::default()).unwrap();
    features.inputs.into_iter().map(|input| (input.columns, input.found)).collect()
}

fn names(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

#[test]
fn columns_are_typed_by_their_cells() {
    let table = table(ROWS, None);
    assert_eq!(table.key, Key::Column { name: "id".into(), kind: KeyKind::I64 });
    assert_eq!(table.rows, 3);
    let seen: Vec<_> = table.columns.iter().map(|c| (c.name.as_str(), c.kind(), c.summary())).collect();
    assert_eq!(
        seen,
        [
            ("a", Kind::F64, "1.5 to 2.5, 1 empty".to_owned()),
            ("flag", Kind::Bool, String::new()),
            ("Mean Size", Kind::I64, "10 to 30".to_owned()),
            ("when", Kind::Timestamp, String::new()),
            ("note", Kind::Str, "1 empty".to_owned()),
            ("target", Kind::I64, "0 to 1".to_owned()),
        ]
    );
}

#[test]
fn the_key_is_a_column_that_tells_rows_apart() {
    let key = |text| table(text, None).key;
    let made = |name: &str| Key::Generated { name: name.into() };
    let column = |name: &str, kind| Key::Column { name: name.into(), kind };
    assert_eq!(key("x,thing_id\n1,a\n2,b\n"), column("thing_id", KeyKind::Str));
    assert_eq!(key("customer_id,thing_id\n1,a\n2,b\n"), column("thing_id", KeyKind::Str));
    assert_eq!(key("order_id,x\n1,1\n2,1\n"), column("order_id", KeyKind::I64));
    assert_eq!(key("id,x\n1,1\n1,2\n"), made("row_id"));
    assert_eq!(key("id,x\n1,1\n,2\n"), made("row_id"));
    assert_eq!(key("a,b\n1,2\n3,4\n"), made("id"));
    assert_eq!(key("paid,b\n1,2\n3,4\n"), made("id"));
    assert_eq!(table("a,b\nx,2\ny,4\n", Some("a")).key, column("a", KeyKind::Str));
    let rejection = |text: &str, key| {
        Table::parse(text.as_bytes(), "t", key, Dialect::default()).unwrap_err().to_string()
    };
    assert_eq!(
        rejection("alpha,b\n1,2\n", Some("alhpa")),
        "the header has no column `alhpa` (did you mean `--key alpha`?)"
    );
    assert_eq!(rejection("a,b\n", None), "the file has a header but no rows");
    assert!(rejection("a,b\n1,2\n1,2,3\n", None).contains("line 3"));
}

#[test]
fn a_word_that_was_found_to_be_null_may_still_be_a_key() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "country,x\nNA,1\nDE,NA\n").unwrap();
    let table = Table::read(file.path(), "things", Some("country"), &Dialect::default()).unwrap();
    assert_eq!(dialect_options(&table.dialect), " --null NA --verbatim country");
}

#[test]
fn columns_that_no_schema_takes_are_left_out() {
    let table = table("id,this,x,x,__y\n1,2,3,4,5\n", None);
    let names: Vec<&str> = table.columns.iter().map(|column| column.name.as_str()).collect();
    assert_eq!(names, ["x", "x.1"]);
    assert_eq!(table.ignored, ["this", "__y"]);
}

#[test]
fn features_are_found_by_name_then_by_order() {
    let table = table(ROWS, None);
    let single = |name| port(name, DType::F32, 1);
    assert_eq!(
        found(&table, &[single("mean_size"), single("A")]),
        [(names(&["Mean Size"]), Found::ByName), (names(&["a"]), Found::ByName)]
    );
    assert_eq!(
        found(&table, &[port("X", DType::F32, 3)]),
        [(names(&["a", "flag", "Mean Size"]), Found::First)]
    );
    assert_eq!(
        found(&table, &[port("X", DType::F32, 2), single("flag")]),
        [(names(&["a", "Mean Size"]), Found::First), (names(&["flag"]), Found::ByName)]
    );
    let open = Port { shape: vec![Dim::Unknown, Dim::Unknown], ..port("X", DType::F32, 1) };
    assert_eq!(found(&table, &[open]), [(names(&["a", "flag", "Mean Size"]), Found::First)]);
    let rejection =
        |port: Port| Features::find(&table, &[port], Trained::default()).unwrap_err().message.into_owned();
    assert_eq!(
        rejection(port("X", DType::F32, 4)),
        "expected 4 numeric columns for the model, got 3 besides the key `id` and `target`"
    );
    assert_eq!(
        rejection(port("X", DType::Str, 2)),
        "expected 2 text columns for the model, got 1 besides the key `id`"
    );
}

#[test]
fn a_few_odd_cells_do_not_change_the_type_of_a_feature() {
    let rows = format!("n,x,half\n{}2.5,unknown,1\n", "1,1.5,0.5\n".repeat(9));
    let table = Table::parse(rows.as_bytes(), "things", None, Dialect::default()).unwrap();
    let find = |ports: &[Port]| Features::find(&table, ports, Trained::default());
    let named = find(&[port("n", DType::I64, 1), port("x", DType::F32, 1)]).unwrap();
    assert_eq!([0, 1].map(|at| named.kind_of(&table.columns[at])), [Kind::I64, Kind::F64]);
    let floats = Schema::new(SchemaId(1), vec![Column::new("n", Kind::F64)]).unwrap();
    assert!(named.check_existing(&table, &floats).is_err());
    assert_eq!(find(&[port("features", DType::F32, 2)]).unwrap().columns(), ["n", "x"]);
    assert!(find(&[port("half", DType::I64, 1)]).unwrap_err().message.contains("has fractions"));
}

fn output(name: &str, kind: ElementKind, elements: &[&str]) -> OutputSignature {
    let role = match (kind, name) {
        (ElementKind::I64, _) => OutputRole::Label,
        (_, "variable") => OutputRole::Prediction,
        _ => OutputRole::Probabilities,
    };
    OutputSignature::new(name, kind, role, names(elements))
}

fn chosen(outputs: &[OutputSignature]) -> std::result::Result<Vec<(String, String, bool)>, String> {
    let scores = Scores::choose(&table(ROWS, None), outputs).map_err(|error| error.message.into_owned())?;
    Ok(scores
        .columns
        .into_iter()
        .map(|Score { name, element, stored, .. }| (name, element, stored))
        .collect())
}

#[test]
fn scores_are_the_numbers_that_the_model_gives() {
    let score = |name: &str, element: &str, stored| (name.to_owned(), element.to_owned(), stored);
    let label = || output("output_label", ElementKind::I64, &["0"]);
    assert_eq!(
        chosen(&[label(), output("probabilities", ElementKind::F32, &["0", "1"])]).unwrap(),
        [
            score("output_label", "label", false),
            score("probabilities_0", "probabilities.0", false),
            score("probabilities_1", "probabilities.1", true),
        ]
    );
    assert_eq!(
        chosen(&[output("p", ElementKind::F32, &["good", "target", "so so"])]).unwrap(),
        [
            score("good", "probabilities.good", true),
            score("score_target", "probabilities.target", true),
            score("so_so", "probabilities.so so", true)
        ]
    );
    let sigmoid =
        OutputSignature { negative_class: Some("fraud".into()), ..output("p", ElementKind::F32, &["legit"]) };
    for other in ["legit", "not_fraud"] {
        let margin =
            OutputSignature { role: OutputRole::Other, elements: names(&[other]), ..sigmoid.clone() };
        assert_eq!(chosen(&[margin]).unwrap(), [score(other, &format!("p.{other}"), true)]);
    }
    for texts in [output("p", ElementKind::F32, &["fraud", "legit"]), sigmoid] {
        assert_eq!(
            chosen(&[texts]).unwrap(),
            [score("fraud", "probabilities.fraud", true), score("legit", "probabilities.legit", true)]
        );
    }
    assert_eq!(
        chosen(&[output("p", ElementKind::F32, &["3", "5", "7"])]).unwrap()[1],
        score("p_5", "probabilities.5", true)
    );
    assert_eq!(
        chosen(&[output("variable", ElementKind::F32, &["0"])]).unwrap(),
        [score("prediction", "prediction", true)]
    );
    assert_eq!(
        chosen(&[output("variable", ElementKind::F32, &["0", "1"])]).unwrap(),
        [score("variable_0", "prediction[0]", true), score("variable_1", "prediction[1]", true)]
    );
    assert_eq!(
        chosen(&[output("p", ElementKind::F32, &["AA", "AA+", "AA-"])]).unwrap()[1..],
        [score("AA_plus", "probabilities.AA+", true), score("AA_minus", "probabilities.AA-", true)]
    );
    assert_eq!(chosen(&[label()]).unwrap(), [score("output_label", "label", true)]);
    let many = OutputSignature { elements: vec!["x".into(); 512], ..label() };
    assert_eq!(
        chosen(&[many]),
        Err("no output of the model can be a score: for one row `output_label` gives 512".into())
    );
}

/// The files for these rows and a classifier of this many features.
fn write(text: &'static str, width: usize) -> (tempfile::TempDir, Vec<PathBuf>) {
    let dir = tempfile::tempdir().unwrap();
    let rows = dir.path().join("in.csv");
    std::fs::write(&rows, text).unwrap();
    let table = Table::read(&rows, "things", None, &Dialect::default()).unwrap();
    let features = Features::find(&table, &[port("X", DType::F32, width)], Trained::default()).unwrap();
    let outputs = [output("label", ElementKind::I64, &["0"]), output("p", ElementKind::F32, &["no", "yes"])];
    let scores = Scores::choose(&table, &outputs).unwrap();
    let out = dir.path().join("out");
    let sketch = Sketch {
        map: "things",
        model: "m",
        model_bytes: b"model",
        digest: Digest::of(&[]),
        repeats: None,
        deadline_ms: 50,
        has_tree_shap: false,
        pretrained: None,
        training: &Default::default(),
        format: embergrid_engine::Format::Onnx,
        rows: &rows,
        out: &out,
        table: &table,
        features: &features,
        scores: &scores,
        existing: &Existing::default(),
    };
    let written = OutputDir::new(sketch).unwrap().write().unwrap();
    assert!(OutputDir::new(sketch).unwrap().write().unwrap_err().message.contains("already exists"));
    (dir, written)
}

#[test]
fn the_files_say_what_their_readers_read() {
    let (_dir, written) = write(ROWS, 3);
    let read = |at: usize| std::fs::read_to_string(&written[at]).unwrap();
    assert!(read(0).contains("\n[map.things]\n"), "{}", read(0));
    let file = MapSpec::parse_file("s", &read(0)).unwrap();
    assert_eq!(
        (file.map.as_str(), file.key_name.as_deref(), file.key_kind),
        ("things", Some("id"), Some(KeyKind::I64))
    );
    let schema = file.schema.unwrap();
    let columns: Vec<_> = schema.columns().iter().map(|c| (c.name.as_str(), c.kind, c.nullable)).collect();
    assert_eq!(
        columns,
        [
            ("a", Kind::F64, true),
            ("flag", Kind::Bool, true),
            ("Mean Size", Kind::F64, true),
            ("when", Kind::Timestamp, true),
            ("note", Kind::Str, true),
            ("target", Kind::I64, true),
            ("yes", Kind::F32, true),
        ]
    );
    assert_eq!(read(1), "model");
    let manifest = Manifest::parse("m", &read(2)).unwrap();
    assert_eq!(manifest.inputs[0].features, ["a", "flag", "Mean Size"]);
    assert_eq!(manifest.outputs[0].labels, ["no", "yes"]);
    assert!(read(2).contains("GUESSED"));
    let binding = BindingFile::parse("b", &read(3)).unwrap();
    assert_eq!(
        binding.spec.outputs.into_iter().collect::<Vec<_>>(),
        [("yes".to_owned(), "probabilities.yes".to_owned())]
    );
    assert_eq!(written.len(), 4);
}

#[test]
fn texts_are_matched_apart_from_numbers() {
    let table = table(ROWS, None);
    let rejection =
        |ports: &[Port]| Features::find(&table, ports, Trained::default()).unwrap_err().message.into_owned();
    let trained = Trained { missing: &[Some(embergrid_engine::Missing::Text("none"))], ..Trained::default() };
    let ports = [port("words", DType::Str, 1), port("X", DType::F32, 2)];
    let inputs = Features::find(&table, &ports, trained).unwrap().inputs;
    assert_eq!((inputs[0].columns[0].as_str(), inputs[0].missing.as_deref()), ("note", Some("none")));
    assert_eq!((&inputs[1].columns, inputs[1].found), (&names(&["a", "flag"]), Found::First));
    // Another input matches by name, so this one must not take a leftover column.
    let ports = [port("words", DType::Str, 1), port("flag", DType::Str, 1)];
    assert_eq!(rejection(&ports), "the model takes `words`, which is not a column of the file");
}

#[test]
fn columns_that_the_model_was_trained_with_are_found_by_their_names() {
    let table = table(ROWS, None);
    let find = |columns: &[&str]| {
        let trained = Trained { columns: &names(columns), ..Trained::default() };
        Features::find(&table, &[port("features", DType::F32, 2)], trained)
    };
    assert_eq!(find(&["mean_size", "a"]).unwrap().inputs[0].columns, ["Mean Size", "a"]);
    assert_eq!(
        find(&["mean_size", "b"]).unwrap_err().message,
        "the model was trained with `b`, which is not a column of the file"
    );
}

#[test]
fn rows_without_a_key_are_numbered() {
    let (_dir, written) = write("\u{feff}a,b\n1,\"x, y\"\n2,z\n", 1);
    let rows = std::fs::read_to_string(&written[4]).unwrap();
    assert_eq!(rows, "id,a,b\n1,1,\"x, y\"\n2,2,z\n");
    assert!(
        std::fs::read_to_string(&written[0]).unwrap().contains("a copy in this directory numbers its rows")
    );
}

/// The files that `init` generates for the bundled models are valid as written.
#[test]
fn bundled_models_bind_without_an_edit() {
    for (model, rows, scores) in [
        ("models/breast-cancer/1/model.onnx", "models/breast-cancer/data.csv", 1),
        ("models/digits/1/model.onnx", "models/digits/data.csv", 10),
        ("models/digits-burn/1/model.onnx", "models/digits/data.csv", 10),
    ] {
        let format = embergrid_engine::Format::of(model.as_ref());
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let model = std::fs::read(root.join(model)).unwrap();
        let loaded = Model::load(&model, format, &Options::default()).unwrap();
        let rows = &root.join(rows);
        let table = Table::read(rows, "things", None, &Dialect::default()).unwrap();
        assert_eq!(table.key, Key::Column { name: "id".into(), kind: KeyKind::I64 });
        let features = Features::find(&table, loaded.inputs(), Trained::of(&loaded)).unwrap();
        let signature = Signature::of(&loaded, Some(&features.manifest("m", format))).unwrap();
        let chosen = Scores::choose(&table, &signature.outputs).unwrap();
        assert_eq!(chosen.columns.iter().filter(|score| score.stored).count(), scores);
        let sketch = Sketch {
            map: "things",
            model: "m",
            model_bytes: &model,
            digest: Digest::of(&[]),
            repeats: None,
            deadline_ms: 50,
            has_tree_shap: false,
            pretrained: None,
            training: &Default::default(),
            format,
            rows,
            out: Path::new("nowhere"),
            table: &table,
            features: &features,
            scores: &chosen,
            existing: &Existing::default(),
        };
        Trial::new(&OutputDir::new(sketch).unwrap(), &loaded).unwrap();
    }
}

#[test]
fn a_wider_schema_keeps_labels_computed_columns_and_context() {
    let before = r#"format = 1
map = "things"
key = { name = "id", type = "i64", affinity = "card", index = true }
columns = [
  { name = "card", type = "str" },
  { name = "shop", type = "str" },
  { name = "at", type = "timestamp" },
  { name = "bad", type = "bool", nullable = true, label = true },
]
computed = [{ name = "twice", expr = "2 * shop_n" }]
[rolling]
entity = "card"
time = "at"
[context]
deadline_ms = 70
windows = [{ entity = "shop", features = [{ name = "shop_n", agg = "count", over = "1d" }] }]
lookups = [{ name = "owner", map = "owners", key = "card", columns = ["age"] }]"#;
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("things.schema.toml"), before).unwrap();
    let existing = Existing::of_map(dir.path(), "things").unwrap();
    let header = "id,bad,bad_at,__backfill,__context,shop_n,owner_age,owner,twice,added";
    let rows = format!("{header}\n1,true,2024-01-01T00:00:00Z,7,served,1,30,true,2,0.5\n");
    let table = Table::parse(std::io::Cursor::new(rows), "things", None, Dialect::default()).unwrap();
    let labels = existing.labels();
    assert_eq!(labels, ["bad", "bad_at", "bad_changes"]);
    let trained = Trained { expected: &labels, ..Trained::default() };
    let features = Features::find(&table, &[port("X", DType::F32, 2)], trained).unwrap();
    assert_eq!(features.columns(), ["shop_n", "owner_age"]);

    let scores = Scores::choose(&table, &[output("p", ElementKind::F32, &["no", "yes"])]).unwrap();
    let sketch = Sketch {
        map: "things",
        model: "m",
        model_bytes: b"model",
        digest: Digest::of(&[]),
        repeats: None,
        deadline_ms: 50,
        has_tree_shap: false,
        pretrained: None,
        training: &Default::default(),
        format: Format::Onnx,
        rows: Path::new("rows.csv"),
        out: dir.path(),
        table: &table,
        features: &features,
        scores: &scores,
        existing: &existing,
    };
    let mut after = MapSpec::of(&MapSpec::parse_file("the wider schema", &sketch.schema(&[]).text).unwrap());
    assert_eq!(after.columns.pop().unwrap().name, "added");
    assert_eq!(Some(after), existing.spec);
}

#[test]
fn a_named_column_of_vectors_fills_several_elements() {
    let table = table("id,window,temp,rpm\n1,,3,4\n2,\"[1.5,\"\"NaN\"\"]\",5,6\n", None);
    let columns = names(&["window", "temp", "rpm"]);
    let ports = [port("x", DType::F32, 3), port("y", DType::F32, 1)];
    let features =
        Features::find(&table, &ports, Trained { columns: &columns, ..Trained::default() }).unwrap();
    assert_eq!(features.inputs[0].columns, ["window", "temp"]);
    assert_eq!(features.kind_of(&table.columns[0]), Kind::Vector(2));
}

#[test]
fn several_lists_in_an_input_of_floats_are_vectors_unless_that_rounds_them() {
    let table = table("id,pixels,seen,counts\n1,\"[0,255]\",[16777217],\"[1,2]\"\n", None);
    let columns = names(&["pixels", "seen", "counts"]);
    let ports = [port("x", DType::F32, 3), port("y", DType::F32, 2)];
    let features =
        Features::find(&table, &ports, Trained { columns: &columns, ..Trained::default() }).unwrap();
    let kinds = [0, 1, 2].map(|at| features.kind_of(&table.columns[at]).to_string());
    assert_eq!(kinds, ["vector<f32,2>", "list<i64>", "list<i64>"]);
}

#[test]
fn arrays_are_lists_or_vectors_by_their_elements() {
    let rows = r#"id,ids,tags,embedding,ragged,holes,note
1,"[108775015,2]","[""a""]","[1,2]",[0.5],"[1,null]",[1]
2,[],,"[0.5,1]","[0.5,1]",[2],x
"#;
    let kinds: Vec<_> = table(rows, None).columns.iter().map(|column| column.kind().to_string()).collect();
    assert_eq!(kinds, ["list<i64>", "list<str>", "vector<f32,2>", "str", "str", "str"]);
}

#[test]
fn rows_that_can_be_read_only_once_are_rejected() {
    let path = std::path::PathBuf::from("/dev/null");
    let rejection = Table::read(&path, "things", None, &Dialect::default()).unwrap_err();
    assert!(rejection.message.contains("only once"), "{rejection}");
}
