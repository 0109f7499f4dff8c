use std::{collections::BTreeMap, sync::Arc};

use embergrid_api::resource::binding::{BindingFile, BindingSpec, Nan};
use embergrid_base::row::{
    Builder, Column, Kind, RowRef, Scalar, Schema, Writer,
    schema_file::{MapFile, WhenFull},
};
use embergrid_catalog::{
    Binding, Catalog, Command, ElementKind, Founding, InputSignature, Map, MapKind, ModelKind, ModelVersion,
    Node, NullPolicy, OutputRole, OutputSignature,
};
use embergrid_types::{
    BindingId, Categories, CategoryValues, Digest, Key, MapId, NodeId, SchemaId, Timestamp,
};

use super::*;

fn columns() -> Vec<Column> {
    vec![
        Column::new("amount", Kind::F64).nullable(),
        Column::new("count", Kind::I64).nullable(),
        Column::new("ratio", Kind::F32).nullable(),
        Column::new("small", Kind::I32).nullable(),
        Column::new("online", Kind::Bool).nullable(),
        Column::new("at", Kind::Timestamp).nullable(),
        Column::new("embedding", Kind::Vector(3)).nullable(),
        Column::new("country", Kind::Str).nullable(),
        Column::score("risk", Kind::F32),
        Column::score("label", Kind::Str),
        Column::score("class", Kind::I64),
    ]
}

fn map() -> Map {
    let schema = Schema::new(SchemaId(4), columns()).unwrap();
    Map {
        id: MapId(2),
        name: "payments".into(),
        key_name: Some("id".into()),
        key_kind: None,
        kind: MapKind::Feature(schema.into()),
        has_affinity_index: false,
        when_full: WhenFull::Refuse,
        rolling: None,
        enrichment: Default::default(),
        expiry: Default::default(),
        events: false,
        archive: None,
        had_expiry: false,
        max_memory: None,
        requires_approval: false,
        erasures: 0,
        erased_at: None,
        copy_of: None,
        freeze: None,
        latest_of: None,
    }
}

pub(super) fn input(name: &str, kind: ElementKind, width: usize, features: &[&str]) -> InputSignature {
    InputSignature {
        name: name.into(),
        kind,
        shape: Vec::new(),
        width,
        features: features.iter().map(|name| (*name).into()).collect(),
        null: NullPolicy::Reject,
        missing: None,
        categories: Vec::new(),
    }
}

pub(super) fn output(name: &str, kind: ElementKind, role: OutputRole, elements: &[&str]) -> OutputSignature {
    OutputSignature::new(name, kind, role, elements.iter().map(|name| (*name).into()).collect())
}

pub(super) fn model(inputs: Vec<InputSignature>) -> ModelVersion {
    ModelVersion {
        name: "fraud".into(),
        version: 3,
        digest: Digest::of(b"fraud"),
        kind: ModelKind::Onnx,
        backend: None,
        bytes: 5,
        reference: None,
        has_tree_shap: false,
        rewrite: Default::default(),
        inputs,
        outputs: vec![
            output("label", ElementKind::I64, OutputRole::Label, &["0"]),
            output("probabilities", ElementKind::F32, OutputRole::Probabilities, &["honest", "fraud"]),
            output("out.put", ElementKind::Str, OutputRole::Other, &["0", "1"]),
        ],
        training: Default::default(),
    }
}

fn file() -> BindingSpec {
    let text = "format = 1\nname = \"risk\"\nmap = \"payments\"\nmodel = \"fraud@3\"\n[outputs]\nrisk = \"probabilities.fraud\"\n";
    BindingFile::parse("risk.toml", text).unwrap().spec
}

fn compiled(spec: BindingSpec, inputs: Vec<InputSignature>) -> embergrid_types::Result<Compiled> {
    let model = model(inputs);
    let quantities =
        Binding::resolve_outputs(&spec, &model, None).map_err(|error| error.within("binding `risk`"))?;
    let file = BindingFile { name: "risk".into(), spec };
    compile(&Binding::new(BindingId(7), file, MapId(2), quantities, Some(&model)), &map(), &model)
}

fn row(values: &[(&str, Scalar<'_>)]) -> Vec<u8> {
    let map = map();
    let schema = map.schema().unwrap();
    let mut builder = Builder::of(schema, Writer::Client);
    for (name, value) in values {
        builder.set(schema.require(name).unwrap(), *value).unwrap();
    }
    builder.finish().unwrap()
}

fn gather_into(binding: &Compiled, bytes: &[u8], out: &mut Features) -> embergrid_types::Result<()> {
    let map = map();
    let row = RowRef::new(map.schema().unwrap(), bytes).unwrap();
    binding.gather(&row, &Key::from(1), out)
}

fn gathered(binding: &Compiled, bytes: &[u8]) -> embergrid_types::Result<Vec<Matrix>> {
    let mut out = Features::new(binding);
    gather_into(binding, bytes, &mut out)?;
    assert_eq!(out.rows, 1);
    Ok(out.inputs)
}

#[test]
fn a_batch_gets_the_features_and_errors_of_its_single_rows() {
    let mut spec = file();
    spec.features.insert("share".into(), "1000 / small".into());
    let inputs = vec![
        input("x", ElementKind::F32, 2, &["amount", "share"]),
        input("y", ElementKind::Str, 1, &["country"]),
    ];
    let binding = compiled(spec, inputs).unwrap();
    let map = map();
    let packed = Vec::from_iter((0..200).map(|at| {
        // A long row ends a chunk early.
        let country = if at == 70 { "x".repeat(1_048_000) } else { at.to_string() };
        let unless = |every: i32, value| if at % every == 0 { Scalar::Null } else { value };
        row(&[
            ("amount", unless(7, Scalar::F64(at.into()))),
            ("small", Scalar::I32(at % 5)),
            ("country", unless(11, Scalar::Str(&country))),
        ])
    }));
    let rows = Vec::from_iter(
        packed
            .iter()
            .map(|row| (RowRef::new(map.schema().unwrap(), row).unwrap(), embergrid_types::KeyRef::I64(1))),
    );
    for count in [2, 3, 64, 65, 200] {
        let mut batch = Features::new(&binding);
        let mut singles = Features::new(&binding);
        let errors = BTreeMap::from_iter(
            (0..count).filter_map(|at| Some((at, gather_into(&binding, &packed[at], &mut singles).err()?))),
        );
        assert_eq!(binding.gather_all(&rows[..count], &mut batch), errors);
        assert_eq!(batch, singles);
        assert_eq!(
            batch.rows,
            (0..count).filter(|at| [5, 7, 11].iter().all(|every| at % every != 0)).count()
        );
    }
}

#[test]
fn texts_and_integers_fill_inputs_of_text() {
    let text = |features: &[&str]| vec![input("X", ElementKind::Str, features.len(), features)];
    let binding = compiled(file(), text(&["country", "count", "online"])).unwrap();
    let bytes = row(&[
        ("country", Scalar::Str("Österreich")),
        ("count", Scalar::I64(-7)),
        ("online", Scalar::Bool(false)),
    ]);
    let data = ["Österreich", "-7", "False"].map(str::to_owned).to_vec();
    assert_eq!(gathered(&binding, &bytes).unwrap(), [Matrix::Str { columns: 3, data }]);
    assert_eq!(gathered(&binding, &row(&[])).unwrap_err().message, "the feature `country` is null");
    for (feature, kind) in [("amount", "f64"), ("embedding", "vector<f32,3>"), ("at", "timestamp")] {
        let rejection = compiled(file(), text(&[feature])).unwrap_err().message.into_owned();
        assert!(rejection.ends_with(&format!("the column `{feature}` is {kind}, not text")), "{rejection}");
    }
}

#[test]
fn categories_become_codes_and_a_missing_text_has_its_word() {
    let known = |values, unseen_is_missing| {
        Some(Arc::new(Categories { values, unseen_is_missing, alternatives: Vec::new() }))
    };
    let features = |unseen_is_missing| {
        let countries = CategoryValues::Texts(vec!["DE".into(), "FR".into()]);
        let counts = CategoryValues::Integers(vec![9, 7, 5]);
        let categories = vec![known(countries, unseen_is_missing), None, known(counts, unseen_is_missing)];
        let input = input("X", ElementKind::F32, 3, &["country", "ratio", "count"]);
        vec![InputSignature { null: NullPolicy::Nan, categories, ..input }]
    };
    let numbers = |binding: &Compiled, country: Scalar<'_>, count: i64| {
        let bytes = row(&[("country", country), ("ratio", Scalar::F32(0.5)), ("count", Scalar::I64(count))]);
        gathered(binding, &bytes).map(|inputs| match &inputs[0] {
            Matrix::F32 { data, .. } => format!("{data:?}"),
            other => format!("{other:?}"),
        })
    };
    let lenient = compiled(file(), features(true)).unwrap();
    assert_eq!(numbers(&lenient, Scalar::Str("FR"), 5).unwrap(), "[1.0, 0.5, 2.0]");
    assert_eq!(numbers(&lenient, Scalar::Str("IT"), 8).unwrap(), "[NaN, 0.5, NaN]");
    assert_eq!(numbers(&lenient, Scalar::Null, 9).unwrap(), "[NaN, 0.5, 0.0]");
    let strict = compiled(file(), features(false)).unwrap();
    let rejection = numbers(&strict, Scalar::Str("IT"), 9).unwrap_err();
    assert!(rejection.message.contains("a category that the model does not know"), "{rejection}");
    assert_eq!(numbers(&strict, Scalar::Null, 9).unwrap(), "[NaN, 0.5, 0.0]");
    // A column of numbers holds no texts.
    let swapped = with_features(&[("country", "count")], features(true)).unwrap_err();
    assert!(swapped.message.ends_with("the column `count` is i64, not text"), "{swapped}");

    let text = input("X", ElementKind::Str, 1, &["country"]);
    let binding = compiled(file(), vec![InputSignature { missing: Some("none".into()), ..text }]).unwrap();
    let data = vec!["none".to_owned()];
    assert_eq!(gathered(&binding, &row(&[])).unwrap(), [Matrix::Str { columns: 1, data }]);
}

const ALL: [&str; 6] = ["ratio", "amount", "count", "small", "online", "at"];

fn whole_row() -> Vec<u8> {
    row(&[
        ("amount", Scalar::F64(-2.5)),
        ("count", Scalar::I64(-7)),
        ("ratio", Scalar::F32(0.1)),
        ("small", Scalar::I32(9)),
        ("online", Scalar::Bool(true)),
        ("at", Scalar::Timestamp(Timestamp(1_700_000_000_000))),
        (
            "embedding",
            Scalar::Vector(embergrid_base::row::VectorRef::from_le_bytes(&[
                0, 0, 0x80, 0x3f, 0, 0, 0, 0xc0, 0, 0, 0, 0,
            ])),
        ),
    ])
}

#[test]
fn one_matrix_takes_features_in_tensor_order() {
    let binding = compiled(file(), vec![input("X", ElementKind::F32, 6, &ALL)]).unwrap();
    let expected = [0.1, -2.5, -7.0, 9.0, 1.0, 1.7e12];
    assert_eq!(
        gathered(&binding, &whole_row()).unwrap(),
        [Matrix::F32 { columns: 6, data: expected.to_vec() }]
    );
}

#[test]
fn every_input_type_casts() {
    let as_kind = |kind| {
        let binding = compiled(file(), vec![input("X", kind, 6, &ALL)]).unwrap();
        gathered(&binding, &whole_row()).unwrap().remove(0)
    };
    let millis = 1_700_000_000_000_i64;
    assert_eq!(
        as_kind(ElementKind::F64),
        Matrix::F64 { columns: 6, data: vec![f64::from(0.1_f32), -2.5, -7.0, 9.0, 1.0, millis as f64] }
    );
    assert_eq!(as_kind(ElementKind::I64), Matrix::I64 { columns: 6, data: vec![0, -2, -7, 9, 1, millis] });
    assert_eq!(
        as_kind(ElementKind::I32),
        Matrix::I32 { columns: 6, data: vec![0, -2, -7, 9, 1, millis as i32] }
    );
    assert_eq!(as_kind(ElementKind::Bool), Matrix::Bool { columns: 6, data: vec![true; 6] });
}

#[test]
fn named_scalars_are_inputs_of_one_column() {
    let inputs = vec![
        input("count", ElementKind::I64, 1, &["count"]),
        input("amount", ElementKind::F32, 1, &["amount"]),
    ];
    let binding = compiled(file(), inputs).unwrap();
    let mut out = Features::new(&binding);
    gather_into(&binding, &whole_row(), &mut out).unwrap();
    gather_into(&binding, &row(&[("count", Scalar::I64(3)), ("amount", Scalar::F64(1.5))]), &mut out)
        .unwrap();
    let expected =
        [Matrix::I64 { columns: 1, data: vec![-7, 3] }, Matrix::F32 { columns: 1, data: vec![-2.5, 1.5] }];
    assert_eq!((out.rows, &out.inputs[..]), (2, &expected[..]));
    out.clear();
    assert_eq!(out, Features::new(&binding));
}

#[test]
fn a_vector_column_gives_all_its_elements() {
    let inputs = || vec![input("X", ElementKind::F32, 4, &["embedding", "small"])];
    let binding = compiled(file(), inputs()).unwrap();
    assert_eq!(
        gathered(&binding, &whole_row()).unwrap(),
        [Matrix::F32 { columns: 4, data: vec![1.0, -2.0, 0.0, 9.0] }]
    );
    let mut narrow = inputs();
    narrow[0].width = 5;
    assert_eq!(
        compiled(file(), narrow).unwrap_err().to_string(),
        "binding `risk`: input `X` takes 5 elements a row, its 2 features give 4 (a number gives one element, a \
         vector as many as it has)"
    );
}

#[test]
fn a_list_fills_the_elements_that_the_other_features_leave() {
    use embergrid_base::row::{ListKind, to_row};
    use serde_json::{Value, json};

    let kinds =
        [("user", Kind::I64), ("ids", Kind::List(ListKind::I64)), ("tags", Kind::List(ListKind::Str))];
    let columns = kinds.map(|(name, kind)| Column::new(name, kind).nullable());
    let schema = Schema::new(SchemaId(1), columns.into()).unwrap();
    let gather = |input: InputSignature, object: Value| -> embergrid_types::Result<Matrix> {
        let plan = Compiled::unbound(&schema, &model(vec![input]))?;
        let mut out = Features::new(&plan);
        plan.gather(&RowRef::new(&schema, &to_row(&schema, &object)?)?, &Key::from(1), &mut out)?;
        Ok(out.inputs.remove(0))
    };
    let ids = || input("X", ElementKind::I64, 3, &["ids", "user"]);

    // No float holds 2^53 + 1.
    let id = (1_i64 << 53) + 1;
    let exact = gather(ids(), json!({"user": 7, "ids": [id, -1]}));
    assert_eq!(exact, Ok(Matrix::I64 { columns: 3, data: vec![id, -1, 7] }));
    let floats = gather(input("X", ElementKind::F32, 2, &["ids"]), json!({"ids": [3, 4]}));
    assert_eq!(floats, Ok(Matrix::F32 { columns: 2, data: vec![3.0, 4.0] }));
    let texts = gather(input("X", ElementKind::Str, 2, &["tags"]), json!({"tags": ["a", ""]}));
    assert_eq!(texts, Ok(Matrix::Str { columns: 2, data: vec!["a".into(), String::new()] }));

    for (signature, object, expected) in [
        (ids(), json!({"user": 7, "ids": [1]}), "`ids` is a list<i64> of 1, but the model `fraud` takes 2"),
        (ids(), json!({"user": 7, "ids": [1, 2, 3]}), "`ids` is a list<i64> of 3"),
        (ids(), json!({"user": 7}), "`ids` is null"),
        (input("X", ElementKind::I64, 2, &["tags"]), json!({}), "is list<str>, not a number"),
        (input("X", ElementKind::Str, 4, &["ids", "tags"]), json!({}), "`ids` and `tags` are both lists"),
        (input("X", ElementKind::I64, 1, &["ids", "user"]), json!({}), "its 2 features give 2"),
    ] {
        let rejection = gather(signature, object).unwrap_err();
        assert!(rejection.message.contains(expected), "{rejection}");
    }
}

#[test]
fn an_expression_may_give_a_list() {
    let features =
        [("a", "[1, 2]"), ("b", "CASE WHEN online THEN [3] ELSE [108775015, 4] END"), ("c", "small + 1")];
    let binding = with_features(&features, vec![input("X", ElementKind::I64, 5, &["a", "b", "c"])]).unwrap();
    assert_eq!(
        gathered(&binding, &row(&[("small", Scalar::I32(4))])).unwrap(),
        [Matrix::I64 { columns: 5, data: vec![1, 2, 108_775_015, 4, 5] }]
    );
    assert!(gathered(&binding, &whole_row()).unwrap_err().message.contains("`b` is a list<i64> of 1"));
}

fn with_features(
    features: &[(&str, &str)],
    inputs: Vec<InputSignature>,
) -> embergrid_types::Result<Compiled> {
    let features = features.iter().map(|(name, text)| ((*name).into(), (*text).into())).collect();
    compiled(BindingSpec { features, ..file() }, inputs)
}

#[test]
fn a_feature_may_be_an_expression() {
    let inputs = |kind| vec![input("X", kind, 5, &["amount", "log", "night", "foreign", "id"])];
    let features = [
        ("amount", "coalesce(amount, 19.5)"),
        ("log", "ratio * count"),
        ("night", "extract(hour from at) < 6"),
        ("foreign", "country <> 'NL'"),
        ("id", "cast(__key as bigint)"),
    ];
    let binding = with_features(&features, inputs(ElementKind::F32)).unwrap();
    let bytes = row(&[
        ("ratio", Scalar::F32(0.5)),
        ("count", Scalar::I64(3)),
        ("at", Scalar::Timestamp(Timestamp(0))),
        ("country", Scalar::Str("DE")),
    ]);
    assert_eq!(
        gathered(&binding, &bytes).unwrap(),
        [Matrix::F32 { columns: 5, data: vec![19.5, 1.5, 1.0, 1.0, 1.0] }]
    );
    let binding = with_features(&features, inputs(ElementKind::I64)).unwrap();
    assert_eq!(gathered(&binding, &bytes).unwrap(), [Matrix::I64 { columns: 5, data: vec![19, 1, 1, 1, 1] }]);
}

#[test]
fn expressions_follow_the_same_policies() {
    let inputs = || vec![input("X", ElementKind::F64, 1, &["x"])];
    let gathered_from =
        |text: &str| gathered(&with_features(&[("x", text)], inputs()).unwrap(), &whole_row());
    let message = |text: &str| gathered_from(text).unwrap_err().message;
    assert_eq!(message("amount / 0.0 - amount / 0.0"), "the feature `x` is NaN");
    assert_eq!(message("nullif(count, -7)"), "the feature `x` is null");
    assert_eq!(
        message("count / (small - 9)"),
        "the feature `x`: in `count / (small - 9)` an integer is divided by zero"
    );
    assert_eq!(gathered_from("amount"), Ok(vec![Matrix::F64 { columns: 1, data: vec![-2.5] }]));

    let rejection = |text: &str| with_features(&[("x", text)], inputs()).unwrap_err().to_string();
    assert_eq!(
        rejection("upper(country)"),
        "binding `risk`: input `X`: feature `x`: `upper(country)` is str, not a number"
    );
    assert_eq!(rejection("null"), "binding `risk`: input `X`: feature `x`: `null` is always null");
    assert!(rejection("amont * 2").contains("did you mean `amount`?"), "{}", rejection("amont * 2"));
    assert!(rejection("embedding").contains("takes 1 elements a row, its 1 features give 3"));
}

#[test]
fn nulls_follow_the_policy_of_the_input() {
    let mut inputs = vec![input("X", ElementKind::F32, 4, &["amount", "embedding"])];
    let rejected = gathered(&compiled(file(), inputs.clone()).unwrap(), &row(&[])).unwrap_err();
    assert_eq!(
        rejected.to_string(),
        "the feature `amount` is null (the model `fraud` takes no nulls: write a value, or give the binding `risk` \
         an expression such as `coalesce(amount, 0)`)"
    );
    inputs[0].null = NullPolicy::Nan;
    let binding = compiled(file(), inputs.clone()).unwrap();
    let Matrix::F32 { data, .. } = &gathered(&binding, &row(&[])).unwrap()[0] else { panic!() };
    assert!(data.len() == 4 && data.iter().all(|value| value.is_nan()));
    inputs[0].kind = ElementKind::I64;
    assert_eq!(
        compiled(file(), inputs).unwrap_err().message,
        "binding `risk`: input `X`: null = \"nan\", but i64 has no NaN"
    );
}

#[test]
fn nan_is_rejected_by_an_input_that_takes_no_nulls() {
    let bytes = row(&[("amount", Scalar::F64(f64::NAN)), ("count", Scalar::I64(1))]);
    for kind in [ElementKind::F32, ElementKind::F64, ElementKind::I64, ElementKind::I32, ElementKind::Bool] {
        let inputs = vec![input("X", kind, 1, &["amount"])];
        let rejected = gathered(&compiled(file(), inputs).unwrap(), &bytes).unwrap_err();
        assert_eq!(rejected.message, "the feature `amount` is NaN");
    }
}

#[test]
fn stored_and_computed_nan_reach_an_input_that_takes_nulls() {
    let bytes = row(&[("amount", Scalar::F64(f64::NAN)), ("count", Scalar::I64(0))]);
    let features = BTreeMap::from([("rate".to_owned(), "0.0 / count".to_owned())]);

    // Each input has a policy of its own, so the second one does not keep NaN from the first.
    let inputs = vec![
        InputSignature { null: NullPolicy::Nan, ..input("X", ElementKind::F32, 2, &["amount", "rate"]) },
        input("N", ElementKind::I64, 1, &["count"]),
    ];
    let binding = compiled(BindingSpec { features, ..file() }, inputs).unwrap();
    let Matrix::F32 { data, .. } = &gathered(&binding, &bytes).unwrap()[0] else { panic!() };
    assert!(data.len() == 2 && data.iter().all(|value| value.is_nan()));
}

#[test]
fn a_binding_can_reject_nan_although_the_input_takes_nulls() {
    let inputs =
        vec![InputSignature { null: NullPolicy::Nan, ..input("X", ElementKind::F32, 1, &["amount"]) }];
    let binding = compiled(BindingSpec { nan: Nan::Reject, ..file() }, inputs).unwrap();

    let nan = row(&[("amount", Scalar::F64(f64::NAN)), ("count", Scalar::I64(1))]);
    assert_eq!(gathered(&binding, &nan).unwrap_err().message, "the feature `amount` is NaN");
}

#[test]
fn nan_in_a_written_vector_follows_the_policies_of_the_input_and_the_binding() {
    let elements = [1.0, f32::NAN, 3.0].map(f32::to_le_bytes);
    let vector = embergrid_base::row::VectorRef::from_le_bytes(elements.as_flattened());
    let bytes = row(&[("embedding", Scalar::Vector(vector))]);
    let gather = |null, nan| {
        let inputs = vec![InputSignature { null, ..input("X", ElementKind::F32, 3, &["embedding"]) }];
        gathered(&compiled(BindingSpec { nan, ..file() }, inputs).unwrap(), &bytes)
    };
    for nan in [Nan::Pass, Nan::Reject] {
        let rejected = gather(NullPolicy::Reject, nan).unwrap_err();
        assert_eq!(rejected.message, "the feature `embedding` has an element that is NaN");
    }
    assert_eq!(gather(NullPolicy::Nan, Nan::Reject).unwrap_err().message, "the feature `embedding` is NaN");
    assert!(gather(NullPolicy::Nan, Nan::Pass).is_ok());
}

#[test]
fn a_rejected_row_leaves_the_batch_as_it_was() {
    let inputs = vec![
        input("a", ElementKind::I64, 1, &["count"]),
        input("b", ElementKind::F32, 2, &["ratio", "amount"]),
    ];
    let binding = compiled(file(), inputs).unwrap();
    let mut out = Features::new(&binding);
    gather_into(&binding, &whole_row(), &mut out).unwrap();
    let before = out.clone();
    let rejected = row(&[("count", Scalar::I64(1)), ("ratio", Scalar::F32(1.0))]);
    assert!(gather_into(&binding, &rejected, &mut out).is_err());
    assert_eq!(out, before);
}

#[test]
fn outputs_go_by_label_index_or_name() {
    let plans = |outputs: &[(&str, &str)]| {
        let outputs = outputs.iter().map(|(column, element)| ((*column).into(), (*element).into())).collect();
        let binding =
            compiled(BindingSpec { outputs, ..file() }, vec![input("X", ElementKind::F32, 1, &["amount"])]);
        binding.map(|binding| binding.outputs)
    };
    let risk = OutputPlan { column: 8, kind: Kind::F32, output: 1, element: 1, is_complement: false };
    assert_eq!(plans(&[("risk", "probabilities.fraud")]), Ok(vec![risk]));
    assert_eq!(plans(&[("risk", "probabilities[1]")]), Ok(vec![risk]));
    assert_eq!(
        plans(&[("class", "label"), ("label", "out.put.1")]),
        Ok(vec![
            OutputPlan { column: 10, kind: Kind::I64, output: 0, element: 0, is_complement: false },
            OutputPlan { column: 9, kind: Kind::Str, output: 2, element: 1, is_complement: false },
        ])
    );
    let rejection = |column: &str, element: &str| plans(&[(column, element)]).unwrap_err().to_string();
    assert_eq!(
        rejection("risk", "probabilities.froud"),
        "binding `risk`: [outputs] risk: the output `probabilities` has no element `probabilities.froud` (did you \
         mean `probabilities.fraud`?)"
    );
    assert_eq!(
        rejection("risk", "probabilities[2]"),
        "binding `risk`: [outputs] risk: the output `probabilities` has no element `probabilities[2]` (its elements \
         are `honest`, `fraud`)"
    );
    assert_eq!(
        rejection("risk", "probability.fraud"),
        "binding `risk`: [outputs] risk: the model `fraud` has no output `probability.fraud` (did you mean \
         `probabilities`?)"
    );
    assert_eq!(
        rejection("label", "probabilities.fraud"),
        "binding `risk`: the score column `label` is str, `probabilities.fraud` is f32 (declare the column as f32)"
    );
    assert_eq!(
        rejection("rsk", "probabilities.fraud"),
        "binding `risk`: [outputs]: there is no column `rsk` (did you mean `risk`?)"
    );
    assert_eq!(
        rejection("amount", "probabilities.fraud"),
        "binding `risk`: the column `amount` is not a score (declare it under `scores` in the map's schema)"
    );
}

#[test]
fn features_must_be_columns_of_their_type() {
    let rejection = |feature: &str| {
        compiled(file(), vec![input("X", ElementKind::F32, 1, &[feature])]).unwrap_err().to_string()
    };
    assert_eq!(
        rejection("amont"),
        "binding `risk`: input `X`: feature `amont`: there is no column `amont` (add it to the map, or \
         to the binding as `features = { amont = \"SQL\" }`; did you mean `amount`?)"
    );
    assert_eq!(
        rejection("country"),
        "binding `risk`: input `X`: feature `country`: the column `country` is str, not a number (give the feature \
         an expression that makes it a number, under [features])"
    );
    let features = BTreeMap::from([("amuont".to_owned(), "amount * 2".to_owned())]);
    let rejected =
        compiled(BindingSpec { features, ..file() }, vec![input("X", ElementKind::F32, 1, &["amount"])]);
    assert_eq!(
        rejected.unwrap_err().to_string(),
        "binding `risk`: [features]: the model `fraud` has no feature `amuont` (did you mean `amount`?)"
    );
}

#[test]
fn a_row_of_another_schema_is_not_read() {
    let binding = compiled(file(), vec![input("X", ElementKind::F32, 1, &["amount"])]).unwrap();
    let other = Schema::new(SchemaId(9), columns()).unwrap();
    let bytes = Builder::of(&other, Writer::Client).finish().unwrap();
    let row = RowRef::new(&other, &bytes).unwrap();
    let mut out = Features::new(&binding);
    let rejected = binding.gather(&row, &Key::from(1), &mut out).unwrap_err();
    assert_eq!(rejected.message, "the binding `risk` reads schema 4, not 9");
}

fn cluster() -> Catalog {
    let mut catalog = Catalog::default();
    let node = Node {
        id: NodeId(1),
        name: "n1".into(),
        address: "a".into(),
        peer_address: "b".into(),
        ..Node::default()
    };
    let schema = Schema::new(SchemaId(0), columns()).unwrap();
    let payments = MapFile { schema: Some(schema), ..MapFile::plain("payments") };
    let version = |version, feature| ModelVersion {
        version,
        ..model(vec![input("X", ElementKind::F32, 1, &[feature])])
    };
    for command in [
        Command::Found(Founding::alone(5, 3, node)),
        Command::apply_map(&payments),
        Command::AddModel {
            version: version(3, "amount"),
            alias: Some("champion".into()),
            at: Default::default(),
            by: None,
            force: false,
        },
        Command::AddModel {
            version: version(4, "amuont"),
            alias: None,
            at: Default::default(),
            by: None,
            force: false,
        },
    ] {
        admit(&catalog, &command).unwrap();
        catalog.apply(&command).unwrap();
    }
    catalog
}

#[test]
fn a_command_that_would_break_a_binding_is_not_admitted() {
    let mut catalog = cluster();
    let by_alias = BindingSpec { model: "fraud@champion".parse().ok(), ..file() };
    let apply = Command::apply_binding(&BindingFile { name: "risk".into(), spec: by_alias });
    admit(&catalog, &apply).unwrap();
    catalog.apply(&apply).unwrap();
    assert_eq!(compile_all(&catalog, catalog.maps().next().unwrap()).unwrap()[0].model.version, 3);

    let before = catalog.clone();
    let step = Command::set_alias("fraud", "champion", 4);
    assert_eq!(
        admit(&catalog, &step).unwrap_err().to_string(),
        "binding `risk`: input `X`: feature `amuont`: there is no column `amuont` (add it to the map, or \
         to the binding as `features = { amuont = \"SQL\" }`; did you mean `amount`?)"
    );
    assert_eq!(catalog, before);
}
