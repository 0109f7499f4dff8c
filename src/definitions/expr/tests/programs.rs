//! Programs against their oracle, the interpreter: the same values, errors and steps for generated
//! expressions and batches.

use embergrid_base::row::{Editor, ListRef};
use proptest::{prelude::*, test_runner::TestRng};

use super::*;
use crate::expr::{BatchRow, LaneMask, MAX_LANES, Machine, Program, ScanProgram, eval::eval};

/// For each type its letter, its leaves and its forms. In a form, `$` and a letter stand for an operand.
const GRAMMAR: [(char, &str, &str); 5] = [
    (
        'i',
        "small; big; zero; __key; 0; 1; 7; -1; 9223372036854775807",
        "$i + $i; $i - $i; $i * $i; $i / $i; $i % $i; - $i; abs($i); sign($i); round($i, $i); length($s); hash($s); length(blob); \
      cast($f as int); try_cast($s as bigint); cast($s as bigint); cast($b as int); extract(hour from $t); cast($t - $t as bigint); \
      $i + NULL; nullif($i, $f); epoch_ms($t)",
    ),
    (
        'f',
        "single; double; nan; score; 0.1; 2.5; 0.0; 2e0",
        "$f + $f; $f - $i; $i * $f; $f / $f; $f % $f; $i / $f; - $f; sqrt($f); ln($i); pow($f, $i); pow($f, 2); round($f); round($f, $i); \
      floor($i); cast($i as double); cast($f as real); cast($s as double); coalesce($i, $f); greatest($f, $i); extract(epoch from $t); \
      l2_distance(embedding, [3, 4]); cosine_distance([1, 1], embedding); dot(embedding, [$f, 1])",
    ),
    (
        's',
        "name; gone; 'Ann'; ''; '7'",
        "$s || $s; concat($s, $i, $f); lower($s); substr($s, $i, $i); replace($s, $s, $s); cast($i as varchar); cast(blob as varchar); \
      regexp_extract($s, '(n+)|7', 1)",
    ),
    (
        't',
        "at; timestamptz '2024-03-01'",
        "$t + $i * interval '1 day'; $t - $f * interval '1 hour'; date_trunc('day', $t); $t at time zone $s; cast($i as timestamptz); \
      to_timestamp($f); epoch_ms($i); make_timestamp($i); strptime($s, '%Y'); try_strptime($s, '%Y')",
    ),
    (
        'b',
        "flag; true; small > 0; double <= 2.5; single = 0.1; big < 0.5; score >= 1; flag = false; at > '2024-01-01'; embedding is null",
        "$b and $b; $b or $b; $b and $b and $b; $b or $b or $b; not $b; $b is true; $b is not false; $i < $f; $f >= $i; $t > $i; \
      $x = $x; $x <> $x; $x < $x; $x is null; $x is not null; missing($x); $x in ($x, $x, $x); $x not in ($x, NULL); \
      $i in (7, -1, 0); $s not in ('Ann', '7'); $f in (0.1, 7); 0.1 in ($f, $f); $x between $x and $x; $f not between $i and 2.5; \
      $s like 'A%'; $s ~ 'n+'; blob = $s",
    ),
];
/// The forms of every type. `$y` has the type of the result, and all `$x` of a form have the same type.
const ANY_TYPE: &str = "coalesce($y, $y); coalesce($y, $y, $y); nullif($y, $y); least($y, NULL, $y); greatest($y, $y); try($y); \
    case when $b then $y end; case when $b then $y when $b then NULL else $y end; case $x when $x then $y when $x then $y else $y end";

fn pick<T: Clone>(rng: &mut TestRng, choices: &[T]) -> T {
    choices[rng.next_u32() as usize % choices.len()].clone()
}

fn text(rng: &mut TestRng, letter: char, depth: u32) -> String {
    let (_, leaves, forms) = GRAMMAR.into_iter().find(|(known, ..)| *known == letter).unwrap();
    let forms = if depth == 0 { leaves } else { pick(rng, &[leaves, forms, forms, forms, ANY_TYPE]) };
    let form = pick(rng, &Vec::from_iter(forms.split("; ")));
    let (other, ..) = pick(rng, &GRAMMAR);
    let mut parts = form.split('$');
    let mut whole = format!("({}", parts.next().unwrap());
    for part in parts {
        let operand = match part.chars().next().unwrap() {
            'x' => other,
            'y' => letter,
            operand => operand,
        };
        whole += &(text(rng, operand, depth - 1) + &part[1..]);
    }
    whole + ")"
}

/// An expression of a type. Some texts do not compile, such as a time zone that is a wrong constant.
fn expression(rng: &mut TestRng, schema: &Schema, letter: char) -> Expr {
    let scope = Scope::feature(schema, Some(KeyKind::I64));
    (0..100).find_map(|_| Expr::parse(&text(rng, letter, 3), &scope).ok()).expect("most texts compile")
}

fn cell(rng: &mut TestRng, kind: Kind) -> Scalar<'static> {
    let float = pick(rng, &[0.0, -0.0, 0.1, 2.5, -7.0, 7.0, 1e30, f64::INFINITY, f64::NAN]);
    match kind {
        Kind::Bool => Scalar::Bool(pick(rng, &[true, false])),
        Kind::I32 => Scalar::I32(pick(rng, &[0, 1, 7, -1])),
        Kind::I64 => Scalar::I64(pick(rng, &[0, 1, 7, -1, 1 << 40, i64::MAX, i64::MIN])),
        Kind::F32 => Scalar::F32(float as f32),
        Kind::F64 => Scalar::F64(float),
        Kind::Str => Scalar::Str(pick(rng, &["Ann", "", "7", "Asia/Tokyo", "Annäherung an ein Längeres"])),
        Kind::Bytes => Scalar::Bytes(pick(rng, &[b"Ann", b"\xff\0\0"])),
        Kind::Timestamp => {
            Scalar::Timestamp(pick(rng, &[Timestamp(0), Timestamp(1_709_251_198_250), Timestamp::LATEST]))
        }
        Kind::Vector(_) => Scalar::Vector(VectorRef::from_le_bytes(&[0; 8])),
        Kind::List(kind) => Scalar::List(ListRef::empty(kind)),
    }
}

/// Rows with nulls and marks, some of an older schema, each with a number of steps that may run out.
struct Batch {
    schema: Schema,
    rows: Vec<(Vec<u8>, u64)>,
}

impl Batch {
    fn new(rng: &mut TestRng, rows: usize) -> Self {
        let older = Schema::new(SchemaId(1), schema().columns()[..5].to_vec()).unwrap();
        let schema = older.evolve(SchemaId(2), schema().columns().to_vec(), &[]).unwrap();
        let row = |_| {
            let schema = pick(rng, &[&older, &schema, &schema, &schema]);
            let mut row = Editor::new(schema, &Builder::new(schema).finish().unwrap()).unwrap();
            for (at, column) in schema.columns().iter().enumerate() {
                if !rng.next_u32().is_multiple_of(6) {
                    row.set(at, cell(rng, column.kind)).unwrap();
                }
                row.mark(rng.next_u32().is_multiple_of(16).then_some(at));
            }
            (row.finish().unwrap(), u64::from(rng.next_u32() % 4_000))
        };
        Batch { rows: (0..rows).map(row).collect(), schema }
    }

    fn budgets(&self) -> Vec<StepBudget> {
        self.rows.iter().map(|(_, steps)| StepBudget::new(*steps)).collect()
    }

    fn each<'a, T>(
        &'a self,
        budgets: &'a [StepBudget],
        new: fn(RowRef<'a>, KeyRef<'a>, &'a StepBudget) -> T,
    ) -> Vec<T> {
        let rows = (0..).zip(&self.rows).zip(budgets);
        rows.map(|((key, (row, _)), steps)| {
            new(RowRef::new(&self.schema, row).unwrap(), KeyRef::I64(key), steps)
        })
        .collect()
    }
}

fn check_values<const LANES: usize>(batch: &Batch, expressions: &[&Expr], is_strict: bool) {
    let program = if is_strict { Program::strict } else { Program::new }(&batch.schema, expressions);
    let budgets = batch.budgets();
    let oracle_budgets = batch.budgets();
    let rows = batch.each(&budgets, BatchRow::new);
    let sources = batch.each(&oracle_budgets, RowInput::row);
    for (rows, sources) in rows.chunks(LANES).zip(sources.chunks(LANES)) {
        let mut machine = Machine::<LANES>::new(&program, rows);
        for (entry, expression) in expressions.iter().enumerate() {
            let output = machine.run(entry, LaneMask::all(rows.len()));
            let mut errors = std::collections::BTreeMap::from_iter(machine.errors(expression));
            for (lane, row_input) in sources.iter().enumerate() {
                let row_input = if is_strict { row_input.strict() } else { *row_input };
                let expected = expression
                    .admit(&row_input)
                    .and_then(|node| eval(node, &row_input))
                    .map_err(|fault| fault.explain(expression.text()));
                let found = errors.remove(&lane).map_or_else(|| Ok(machine.take(output, lane)), Err);
                assert_eq!(
                    format!("{found:?}"),
                    format!("{expected:?}"),
                    "{} on {row_input:?}",
                    expression.text()
                );
            }
        }
    }
    assert!(
        budgets.iter().map(StepBudget::spent).eq(oracle_budgets.iter().map(StepBudget::spent)),
        "{expressions:?}"
    );
}

fn check_scan(batch: &Batch, condition: &Predicate, values: &[&Expr]) {
    let Some(program) = ScanProgram::new(&batch.schema, Some(condition), values) else { return };
    let steps = StepBudget::new(u64::MAX);
    let stored = || {
        (0..)
            .zip(&batch.rows)
            .map(|(key, (row, _))| (RowRef::new(&batch.schema, row).unwrap(), KeyRef::I64(key)))
    };
    let rows = Vec::from_iter(stored().map(|(row, key)| BatchRow::new(row, key, &steps)));
    let evaluation = program.run(&rows, 0, &steps).expect("the budget has no end");

    for (lane, (row, key)) in stored().enumerate() {
        let row_input = RowInput::row(row, key, &steps);
        let expected = match condition.matches(&row_input) {
            Ok(true) => {
                values.iter().map(|value| value.eval(&row_input).ok()).collect::<Option<_>>().map(Some)
            }
            Ok(false) => Some(None),
            Err(_) => None,
        };

        // The outer `None` stands for a failure, and the inner one for a row that does not match.
        let found: Option<Option<Vec<Value<'_>>>> = if evaluation.failed.contains(lane) {
            None
        } else if evaluation.matching.contains(lane) {
            Some(Some((0..values.len()).map(|index| evaluation.values(index).get(lane).into()).collect()))
        } else {
            Some(None)
        };
        let expected: Option<Option<Vec<Value<'_>>>> = expected;
        assert_eq!(format!("{found:?}"), format!("{expected:?}"), "{condition:?}, {values:?} on {row:?}");
    }
}

/// Checks the programs of an expression on one row.
pub(super) fn check_row(schema: &Schema, row: &[u8], expression: &Expr) {
    let batch = Batch { schema: schema.clone(), rows: vec![(row.to_vec(), 1 << 20)] };
    check_values::<1>(&batch, &[expression], true);
    check_values::<MAX_LANES>(&batch, &[expression], false);
}

#[test]
fn the_estimate_covers_the_densest_programs() {
    let schema = Schema::new(SchemaId(1), vec![Column::new("a", Kind::F64)]).unwrap();
    for (head, item, tail) in [
        ("least(", "a,", "a)>0"),
        ("coalesce(", "a*a,", "a)>0"),
        ("a IN(", "a,", "a)"),
        ("", "a>1 OR ", "a>1"),
    ] {
        let text = [head, &item.repeat(50), tail].concat();
        let rule = Predicate(Expr::parse(&text, &Scope::feature(&schema, None)).unwrap());
        let bytes =
            Program::strict(&schema, &[&rule.0]).bytes().max(Program::of_rules(&schema, &[rule]).bytes());
        assert!(bytes <= crate::expr::program_bytes(text.as_bytes()), "{text} takes {bytes} bytes");
    }
}

fn random() -> impl Strategy<Value = TestRng> {
    Just(()).prop_perturb(|(), rng| rng)
}

proptest! {
    #[test]
    fn a_program_computes_what_the_interpreter_does(mut rng in random(), rows in 1..=MAX_LANES, is_strict: bool) {
        let batch = Batch::new(&mut rng, rows);
        let expressions = GRAMMAR.map(|(letter, ..)| expression(&mut rng, &batch.schema, letter));
        check_values::<1>(&batch, &expressions.each_ref(), is_strict);
        check_values::<MAX_LANES>(&batch, &expressions.each_ref(), is_strict);
    }

    #[test]
    fn a_scan_program_selects_and_computes_what_the_interpreter_does(mut rng in random(), rows in 1..=MAX_LANES) {
        let batch = Batch::new(&mut rng, rows);
        for _ in 0..4 {
            let condition = Predicate(expression(&mut rng, &batch.schema, 'b'));
            let values = [(); 3].map(|()| {
                let (letter, ..) = pick(&mut rng, &GRAMMAR);
                expression(&mut rng, &batch.schema, letter)
            });
            check_scan(&batch, &condition, &values.each_ref());
        }
    }

    #[test]
    fn compiled_rules_decide_as_the_interpreter_does(mut rng in random(), rules in 0..5_usize) {
        let batch = Batch::new(&mut rng, 40);
        let rules = Vec::from_iter((0..rules).map(|_| Predicate(expression(&mut rng, &batch.schema, 'b'))));
        let program = Program::of_rules(&batch.schema, &rules);
        let budgets = batch.budgets();
        let oracle_budgets = batch.budgets();
        for (row, row_input) in batch.each(&budgets, BatchRow::new).chunks(1).zip(batch.each(&oracle_budgets, RowInput::row)) {
            let first = rules.iter().map(|rule| rule.test_rule(&row_input)).enumerate().find(|(_, truth)| *truth != Some(false));
            let expected = first.map_or(2 * rules.len(), |(at, truth)| 2 * at + usize::from(truth.is_none()));
            let mut machine = Machine::<1>::new(&program, row);
            let output = machine.run(0, LaneMask::all(1));
            prop_assert_eq!(machine.scalar(output, 0), Scalar::I64(expected as i64), "{:?} on {:?}", rules, row_input);
        }
        prop_assert!(budgets.iter().map(StepBudget::spent).eq(oracle_budgets.iter().map(StepBudget::spent)));
    }
}
