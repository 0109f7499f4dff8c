//! The map whose definition changes: its columns are relaxed, widened, dropped and added again, and its
//! derived columns are redefined.
//!
//! Every written value follows from the ticket's id, and every derived column that can change is a multiple
//! of one that cannot. So a value that is read from a wrong slot, or left over from an old definition, shows.

use embergrid_api::resource::{binding::BindingFile, map::MapSpec};
use embergrid_base::row::{Kind, Scalar};
use embergrid_catalog::{Command, Map};

use crate::dice::Dice;

pub(crate) const MAP: &str = "tickets";
/// The derived columns that are redefined, each with the column of which it is a multiple.
pub(crate) const MULTIPLES: [(&str, &str); 3] =
    [("card_total", "card_base"), ("shop_total", "shop_base"), ("scaled", "amount")];
/// The factors of their definitions. They are primes, so a multiple of one is rarely a multiple of another.
const FACTORS: [i64; 4] = [1009, 1013, 1019, 1021];

/// The parts of the definition that change.
#[derive(Clone, Debug)]
pub(crate) struct Definition {
    /// The numeric columns `fee` and `weight`, unless they are dropped.
    numbers: [Option<Number>; 2],
    has_note: bool,
    has_spare_score: bool,
    /// The factor of each of [`MULTIPLES`], unless it is dropped.
    pub(crate) factors: [Option<i64>; 3],
}

#[derive(Clone, Copy, Debug)]
struct Number {
    is_wide: bool,
    is_nullable: bool,
    max: f64,
}

/// The name of each numeric column, with its narrow type and its wide one.
const NUMBERS: [(&str, Kind, Kind); 2] = [("fee", Kind::I32, Kind::I64), ("weight", Kind::F32, Kind::F64)];
const STRICT: Number = Number { is_wide: false, is_nullable: false, max: 100.0 };

impl Definition {
    /// The definition that a map has.
    pub(crate) fn of(map: &Map) -> Self {
        let schema = map.schema().unwrap();
        let number = |(name, _, wide): (&str, Kind, Kind)| {
            let column = schema.named(name)?;
            Some(Number { is_wide: column.kind == wide, is_nullable: column.nullable, max: column.max? })
        };
        let factor = |(name, _): (&str, &str)| {
            let features = map.features().map(|feature| (&feature.name, feature.of.first()));
            let computed = map.enrichment.active_computed().map(|one| (&one.name, Some(&one.expression)));
            let (_, expression) = features.chain(computed).find(|(other, _)| *other == name)?;
            expression?.strip_prefix("amount * ")?.parse().ok()
        };
        Definition {
            numbers: NUMBERS.map(number),
            has_note: schema.column("note").is_some(),
            has_spare_score: schema.column("spare").is_some(),
            factors: MULTIPLES.map(factor),
        }
    }

    /// Changes one thing. Returns the name of the column if that drops it.
    pub(crate) fn change(&mut self, dice: &mut Dice) -> Option<&'static str> {
        match dice.below(10) {
            0..4 => {
                let index = dice.below(2) as usize;
                match (&mut self.numbers[index], dice.below(4)) {
                    (absent @ None, _) => *absent = Some(Number { is_nullable: true, ..STRICT }),
                    (Some(number), 0) => number.is_wide = true,
                    (Some(number), 1) => number.is_nullable = true,
                    (Some(number), 2) => number.max += 1.0,
                    (present, _) => {
                        *present = None;
                        return Some(NUMBERS[index].0);
                    }
                }
                None
            }
            4 => {
                self.has_note = !self.has_note;
                (!self.has_note).then_some("note")
            }
            5 => {
                self.has_spare_score = !self.has_spare_score;
                (!self.has_spare_score).then_some("spare")
            }
            _ => {
                // A rule reads the first, so that is never dropped.
                let index = dice.below(3) as usize;
                if index > 0 && self.factors[index].is_some() && dice.percent(30) {
                    self.factors[index] = None;
                    return Some(MULTIPLES[index].0);
                }
                self.factors[index] = Some(dice.one_of(&FACTORS));
                None
            }
        }
    }

    /// The command that applies it.
    pub(crate) fn command(&self) -> Command {
        // These come before the columns that stay, so that each change moves their slots.
        let mut columns = String::new();
        for (number, (name, narrow, wide)) in self.numbers.iter().zip(NUMBERS) {
            if let Some(Number { is_wide, is_nullable, max }) = *number {
                let kind = if is_wide { wide } else { narrow };
                columns += &format!(
                    "{{ name = '{name}', type = '{kind}', nullable = {is_nullable}, max = {max:.1} }},"
                );
            }
        }
        if self.has_note {
            columns += "{ name = 'note', type = 'str', nullable = true },";
        }
        let scores = if self.has_spare_score { "{ name = 'spare', type = 'f32' }" } else { "" };

        let sum = |index: usize| match self.factors[index] {
            Some(factor) => {
                format!(
                    "{{ name = '{}', agg = 'sum', of = 'amount * {factor}', over = '30d' }}",
                    MULTIPLES[index].0
                )
            }
            None => String::new(),
        };
        let [card_total, shop_total] = [0, 1].map(sum);
        let scaled =
            self.factors[2].map(|factor| format!("{{ name = 'scaled', expr = 'amount * {factor}' }}"));
        let scaled = scaled.unwrap_or_default();

        let text = format!(
            "format = 1
            map = '{MAP}'
            key = {{ name = 'id', type = 'i64' }}
            columns = [
                {{ name = 'amount', type = 'i64' }},
                {columns}
                {{ name = 'card', type = 'i64' }},
                {{ name = 'shop', type = 'str' }},
                {{ name = 'time', type = 'timestamp' }},
            ]
            computed = [{scaled}]
            scores = [{scores}]
            [rolling]
            entity = 'card'
            time = 'time'
            features = [{{ name = 'card_base', agg = 'sum', of = 'amount', over = '30d' }}, {card_total}]
            [[context.windows]]
            entity = 'shop'
            features = [{{ name = 'shop_base', agg = 'sum', of = 'amount', over = '30d' }}, {shop_total}]"
        );
        Command::apply_map(&MapSpec::parse_file("tickets.toml", &text).unwrap())
    }
}

/// The map, and rules that add their own column to it.
pub(crate) fn birth() -> [Command; 2] {
    let first = Definition {
        numbers: [Some(STRICT); 2],
        has_note: true,
        has_spare_score: true,
        factors: [Some(FACTORS[0]); 3],
    };
    let rules = format!(
        "format = 1\nname = 'policy'\nmap = '{MAP}'
        [decision]
        column = 'decision'
        rules = [{{ name = 'much', when = 'card_total > 300000', then = 'decline' }}]
        otherwise = 'approve'
        fallback = 'review'"
    );
    [first.command(), Command::apply_binding(&BindingFile::parse("policy.toml", &rules).unwrap())]
}

/// The value that the ticket with this id has in a written column, other than its card and its time.
pub(crate) fn written(id: i64, column: &str) -> Scalar<'static> {
    match column {
        "amount" => Scalar::I64(id % 97 + 1),
        "fee" => Scalar::I64(id % 89 - 10),
        "weight" => Scalar::F64((id % 83) as f64 / 4.0),
        "note" => Scalar::Str(["", "aisle", "near the stage"][(id % 3) as usize]),
        "shop" => Scalar::Str(["north", "east", "south", "west", "web"][(id % 5) as usize]),
        other => panic!("`{other}` does not follow from the id"),
    }
}
