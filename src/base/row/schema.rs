//! The schema of a feature map, whose values are rows: its named, typed columns, and where each lies in a
//! packed row.
//!
//! A column has an *index*, its place in the list that users see, and a *slot*, its place in the packed row.
//! A new column may get any index, but always gets a slot after the existing ones. Rows of older schema
//! versions stay readable as they are (see [`layout`](super::layout)).
//!
//! Only the [`History`] is serialized. All other fields are tables that are derived from it, to speed up the
//! reading and checking of rows.

use embergrid_types::{Error, ErrorDetail, Result, SchemaId, nearest, shown_name};
use serde::{Deserialize, Serialize};

use super::{
    ADMITTED, BACKFILL, CONTEXT, CORRECTED, CREATED, Column, History, Kind, LABELS_ADMITTED, LABELS_SENT,
    MAX_COLUMNS, MAX_NAME_BYTES, MAX_ROW_BYTES, MAX_WRITTEN_ROW_BYTES, PROVENANCE_PREFIX,
    layout::{Layout, Slot, SlotSet},
};

/// The columns of a feature map: data first, then rolling features, then scores.
///
/// Each change of the columns makes a new version with a new id ([`Schema::evolve`]). A schema reads the rows
/// of all its ancestors: the columns that such a row lacks are null, and narrower numbers are widened.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "History", into = "History")]
pub struct Schema {
    id: SchemaId,
    history: History,
    /// The columns of the history that are not dropped.
    columns: Vec<Column>,
    /// The indices of the columns in the [order of their names](name_order).
    by_name: Vec<u16>,
    /// The slot of each column.
    slots: Vec<Slot>,
    /// The indices of the columns in slot order. A place in that order is called a *rank*.
    by_slot: Vec<u16>,
    /// One for each ancestor, oldest first, and the schema's own.
    layouts: Vec<Layout>,
    /// Columns that are not nullable.
    required: SlotSet,
    /// Columns that the grid fills.
    generated: SlotSet,
    /// The index of the column that is part of the key, and decides a row's partition.
    affinity: Option<usize>,
    /// The index of the first column that is not stored.
    first_unstored: Option<usize>,
    /// Columns with a range.
    ranged: Vec<u16>,
    /// Rolling features, context and computed columns, without hidden ones.
    derived: SlotSet,
    /// For each rank and for the end, the length of the fixed section before it, and the number of variable
    /// elements.
    starts: Vec<[u32; 2]>,
    /// The slots of the columns whose bytes need validation.
    bools: Vec<Slot>,
    texts: Vec<Slot>,
    lists: Vec<Slot>,
}

impl Schema {
    /// A first schema of these columns. Without any, it is that of a set of keys.
    pub fn new(id: SchemaId, columns: Vec<Column>) -> Result<Self> {
        Schema::try_from(History::new(id, columns))
    }

    /// The same columns as a first schema with another id. The catalog does this with a schema that was read
    /// from a file.
    pub fn with_id(self, id: SchemaId) -> Result<Self> {
        Schema::new(id, self.columns)
    }

    /// The next schema of the map. [`History::evolve`] has the rules and the errors.
    pub fn evolve(&self, id: SchemaId, columns: Vec<Column>, dropped: &[String]) -> Result<Self> {
        Schema::try_from(self.history.clone().evolve(id, columns, dropped)?)
    }

    /// Its id; every row carries the id of the schema it was written under.
    pub fn id(&self) -> SchemaId {
        self.id
    }

    /// Its versions, and the columns that each has had.
    pub fn history(&self) -> &History {
        &self.history
    }

    /// Its columns: data first, then rolling features, then scores.
    pub fn columns(&self) -> &[Column] {
        &self.columns
    }

    /// For each column of the ancestor `id`, in its order there, the index in this schema; `None` for one
    /// that was dropped.
    pub fn indices_of(&self, id: SchemaId) -> impl Iterator<Item = Option<usize>> {
        self.history.columns_at(id).map(|column| self.index_of(column))
    }

    /// The index of a column of the history, unless it was dropped.
    fn index_of(&self, column: &Column) -> Option<usize> {
        if column.dropped_at.is_some() { None } else { self.column(&column.name) }
    }

    /// The indices of the columns that have taken the name of a dropped one.
    pub fn redefined(&self) -> impl Iterator<Item = usize> {
        (0..self.columns.len()).filter(|index| self.history.has_dropped(&self.columns[*index].name))
    }

    /// The index of the column of this name.
    pub fn column(&self, name: &str) -> Option<usize> {
        let found = self
            .by_name
            .binary_search_by(|at| name_order(&self.columns[usize::from(*at)].name).cmp(&name_order(name)))
            .ok()?;
        Some(usize::from(self.by_name[found]))
    }

    /// The column of this name.
    pub fn named(&self, name: &str) -> Option<&Column> {
        self.column(name).map(|at| &self.columns[at])
    }

    /// The index of the column of this name, or a rejection that names the nearest one.
    pub fn require(&self, name: &str) -> Result<usize> {
        self.column(name).ok_or_else(|| {
            let shown = shown_name(name).to_string();
            let error = Error::invalid(format!("there is no column `{shown}`"))
                .detail(ErrorDetail::Unknown { kind: "column".into(), name: shown });
            if self.history.has_dropped(name) {
                return error.hint("it was dropped, or this apply would drop it while it is still in use");
            }

            match nearest(name, self.columns.iter().map(|column| column.name.as_str())) {
                Some(near) => error.hint(format!("did you mean `{near}`?")),
                None if self.columns.is_empty() => error.hint("the map has only keys"),
                None => error.hint(format!("the columns are {}", self.listing())),
            }
        })
    }

    /// The index of the column whose value is the affinity of a row's key.
    pub fn affinity(&self) -> Option<usize> {
        self.affinity
    }

    /// The first column that is not stored, if there is any.
    #[inline]
    pub fn first_unstored(&self) -> Option<&Column> {
        self.columns.get(self.first_unstored?)
    }

    /// The longest packed row, in bytes. Unstored values may make it longer than a stored row may be.
    #[inline]
    pub fn max_row_bytes(&self) -> usize {
        if self.first_unstored.is_some() { MAX_WRITTEN_ROW_BYTES } else { MAX_ROW_BYTES }
    }

    /// The number of columns that clients write. They come before those that the grid fills.
    pub fn data_columns(&self) -> usize {
        self.columns.iter().take_while(|column| !column.is_generated()).count()
    }

    /// Whether a column of the ancestor `id` has been dropped or widened since.
    #[inline]
    pub fn has_moved_since(&self, id: SchemaId) -> bool {
        id != self.id && self.layout_of(id).is_some_and(|layout| layout.moved.is_some())
    }

    #[inline]
    pub(super) fn layout(&self) -> &Layout {
        // A history has one version at least.
        &self.layouts[self.layouts.len() - 1]
    }

    pub(super) fn layout_of(&self, id: SchemaId) -> Option<&Layout> {
        self.layouts.iter().rev().find(|layout| layout.schema == id)
    }

    /// The location of a column in packed rows.
    #[inline]
    pub fn slot(&self, column: usize) -> Option<Slot> {
        self.slots.get(column).copied()
    }

    /// The column that this bit of the null bitmap belongs to.
    pub(super) fn at_slot(&self, rank: usize) -> Option<usize> {
        self.by_slot.get(rank).copied().map(usize::from)
    }

    /// The columns that are not nullable.
    pub(super) fn required(&self) -> &SlotSet {
        &self.required
    }

    /// The columns that the grid fills.
    pub(super) fn generated(&self) -> &SlotSet {
        &self.generated
    }

    /// The columns with a range.
    pub(super) fn ranged(&self) -> impl Iterator<Item = usize> + '_ {
        self.ranged.iter().copied().map(usize::from)
    }

    /// The rolling features, context and computed columns, without hidden ones.
    pub(super) fn derived(&self) -> &SlotSet {
        &self.derived
    }

    /// The slot of each column.
    #[inline]
    pub(super) fn slots(&self) -> &[Slot] {
        &self.slots
    }

    /// The length of the fixed section before a rank, and the number of variable elements.
    #[inline]
    pub(super) fn start_of(&self, rank: usize) -> Option<[usize; 2]> {
        Some(self.starts.get(rank)?.map(|start| start as usize))
    }

    /// The slots of bools.
    pub(super) fn bools(&self) -> &[Slot] {
        &self.bools
    }

    /// The slots of texts.
    pub(super) fn texts(&self) -> &[Slot] {
        &self.texts
    }

    /// The slots of lists.
    pub(super) fn lists(&self) -> &[Slot] {
        &self.lists
    }

    /// The first few names of columns, for a hint.
    fn listing(&self) -> String {
        const SHOWN: usize = 12;
        let visible: Vec<_> = self.columns.iter().filter(|column| !column.is_hidden()).collect();
        let mut names: Vec<_> =
            visible.iter().take(SHOWN).map(|column| format!("`{}`", column.name)).collect();
        if visible.len() > SHOWN {
            names.push(format!("{} more", visible.len() - SHOWN));
        }
        names.join(", ")
    }

    /// The layout of an ancestor. It is moved unless this schema has only appended to it.
    fn ancestor_layout(&self, id: SchemaId) -> Layout {
        let mut columns: Vec<&Column> = self.history.columns_at(id).collect();
        columns.sort_by_key(|column| column.since);
        let (layout, slots) = Layout::of(id, columns.iter().copied());
        if columns.iter().all(|column| column.dropped_at.is_none() && column.kind_at(id) == column.kind) {
            return layout;
        }

        let mut moved = vec![None; self.slots.len()];
        for (column, slot) in columns.into_iter().zip(slots) {
            if let Some(index) = self.index_of(column) {
                moved[self.slots[index].rank()] = Some(slot);
            }
        }
        Layout { moved: Some(moved.into()), ..layout }
    }
}

impl TryFrom<History> for Schema {
    type Error = Error;

    /// Validates the present columns, and derives all tables.
    fn try_from(history: History) -> Result<Self> {
        let id = history.check()?;
        let columns: Vec<Column> = history.columns_at(id).cloned().collect();
        if columns.len() > MAX_COLUMNS {
            return Err(Error::invalid(format!(
                "the schema has {} columns, more than the limit of {MAX_COLUMNS}",
                columns.len()
            )));
        }
        columns.iter().try_for_each(validate)?;
        if let Some(pair) = columns.windows(2).find(|pair| pair[0].is_generated() && !pair[1].is_generated())
        {
            return Err(Error::invalid(format!("the column `{}` comes after a score", pair[1].name)));
        }

        let by_name = by_name(&columns)?;
        // The sort is stable, so the columns of one schema version keep their order.
        let mut by_slot: Vec<u16> = (0..columns.len() as u16).collect();
        by_slot.sort_by_key(|at| columns[usize::from(*at)].since);
        let (layout, in_order) = Layout::of(id, by_slot.iter().map(|at| &columns[usize::from(*at)]));
        if layout.variable_at > MAX_ROW_BYTES {
            return Err(Error::invalid(format!(
                "a row takes at least {} bytes, more than the limit of {MAX_ROW_BYTES}",
                layout.variable_at
            )));
        }

        let mut slots = in_order.clone();
        for (index, slot) in by_slot.iter().zip(&in_order) {
            slots[usize::from(*index)] = *slot;
        }

        let set = |member: fn(&Column) -> bool| {
            let members = columns.iter().zip(&slots).filter(|(column, _)| member(column));
            SlotSet::of(slots.len(), members.map(|(_, slot)| slot.rank()))
        };
        let required = set(|column| !column.nullable);
        let generated = set(Column::is_generated);
        let affinity = columns.iter().position(|column| column.is_affinity);
        let first_unstored = columns.iter().position(|column| !column.is_stored);
        let ranged = listed(&columns, |column| column.min.is_some() || column.max.is_some());
        let derived = set(|column| column.is_derived && !column.is_hidden());

        let starts = starts(&in_order);
        let [bools, texts] = [Kind::Bool, Kind::Str]
            .map(|kind| slots.iter().copied().filter(|slot| slot.kind == kind).collect());
        let lists = slots.iter().copied().filter(|slot| matches!(slot.kind, Kind::List(_))).collect();

        let mut schema = Schema {
            id,
            history,
            columns,
            by_name,
            slots,
            by_slot,
            layouts: Vec::new(),
            required,
            generated,
            affinity,
            first_unstored,
            ranged,
            derived,
            starts,
            bools,
            texts,
            lists,
        };

        let ancestors = schema.history.ids.iter().filter(|ancestor| **ancestor != id);
        schema.layouts = ancestors.map(|ancestor| schema.ancestor_layout(*ancestor)).collect();
        schema.layouts.push(layout);
        Ok(schema)
    }
}

impl From<Schema> for History {
    fn from(schema: Schema) -> Self {
        schema.history
    }
}

fn validate(column: &Column) -> Result<()> {
    // A provenance column is a feature's name behind a reserved prefix, so the rest of its name is checked.
    let name = match column.name.strip_prefix(PROVENANCE_PREFIX) {
        Some(feature) if column.is_derived => feature,
        _ => column.name.as_str(),
    };
    let reject = |why: String| Err(Error::invalid(format!("the column `{}` {why}", shown_name(name))));
    if name.is_empty() || name.len() > MAX_NAME_BYTES {
        return Err(Error::invalid(format!(
            "a column's name has {} bytes, but must have 1 to {MAX_NAME_BYTES}",
            name.len()
        )));
    }

    let is_reserved = (name.starts_with("__") || name == "this")
        && !(column.is_derived
            && [ADMITTED, LABELS_ADMITTED, CREATED, CONTEXT, BACKFILL, CORRECTED, LABELS_SENT]
                .contains(&name));
    // Schema files reject more characters than this check, which must still accept the schemas that were
    // stored before they did.
    if name.trim() != name || name.contains(char::is_control) || is_reserved {
        return Err(Error::invalid(format!("`{}` cannot name a column", shown_name(name))).hint(
            "a name cannot have control characters, begin or end with a space, start with `__`, or be `this`",
        ));
    }

    if column.is_score && !column.nullable {
        return reject("is a score and must be nullable".into());
    }
    if column.is_affinity && (column.nullable || !matches!(column.kind, Kind::Str | Kind::I32 | Kind::I64)) {
        return reject(
            "cannot be the affinity: that must be a str, i32 or i64 column that is not nullable".into(),
        );
    }
    if !column.is_stored && !matches!(column.kind, Kind::Bytes | Kind::Str) {
        return reject(format!(
            "must be stored: only bytes and str can have `stored = false` ({})",
            column.kind
        ));
    }

    let bounds = [column.min, column.max];
    if bounds.iter().flatten().any(|bound| !bound.is_finite()) {
        return reject("has a bound that is not a finite number".into());
    }
    if bounds.iter().any(Option::is_some) && (!column.kind.is_numeric() || column.is_score) {
        return reject(format!("cannot have a range: only numbers that clients write can ({})", column.kind));
    }
    match bounds {
        [Some(min), Some(max)] if min > max => reject(format!("has a min of {min} above its max of {max}")),
        _ => Ok(()),
    }
}

/// The sort key of a name. With its length first, most steps of a search compare no bytes.
fn name_order(name: &str) -> (usize, &str) {
    (name.len(), name)
}

/// The indices of the columns in the order of their names. Rejects two columns of one name.
fn by_name(columns: &[Column]) -> Result<Vec<u16>> {
    // At most MAX_COLUMNS, so an index fits u16.
    let mut order: Vec<u16> = (0..columns.len() as u16).collect();
    order.sort_by_key(|at| name_order(&columns[usize::from(*at)].name));
    let name = |at: u16| columns[usize::from(at)].name.as_str();
    match order.windows(2).find(|pair| name(pair[0]) == name(pair[1])) {
        Some(pair) => Err(Error::invalid(format!("there are two columns `{}`", name(pair[0])))),
        None => Ok(order),
    }
}

/// For each of these slots, which are in slot order, and for their end: the length of the fixed section
/// before it, and the number of variable elements.
fn starts(in_order: &[Slot]) -> Vec<[u32; 2]> {
    let mut fixed_bytes = 0;
    let mut variables = 0;
    let mut starts = vec![[0, 0]];
    for slot in in_order {
        match slot.kind.fixed_bytes() {
            Some(len) => fixed_bytes += len as u32,
            None => variables += 1,
        }
        starts.push([fixed_bytes, variables]);
    }
    starts
}

/// The indices of the columns that satisfy `member`.
fn listed(columns: &[Column], member: fn(&Column) -> bool) -> Vec<u16> {
    (0..columns.len() as u16).filter(|at| member(&columns[usize::from(*at)])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row::{Kind, RowRef, Scalar, Writer, samples};

    #[test]
    fn a_row_without_columns_stays_readable_when_the_schema_gains_some() {
        let keys = Schema::new(SchemaId(1), Vec::new()).unwrap();
        let row = crate::row::Builder::new(&keys).finish().unwrap();
        let noted = keys.evolve(SchemaId(3), vec![Column::new("note", Kind::Str).nullable()], &[]).unwrap();
        for (schema, nulls) in [(keys, 0), (noted, 1)] {
            let stored = Schema::try_from(History::from(schema)).unwrap();
            assert!(RowRef::new(&stored, &row).unwrap().values().eq(vec![Scalar::Null; nulls]));
        }
    }

    fn rejection(columns: Vec<Column>) -> String {
        Schema::new(SchemaId(1), columns).unwrap_err().to_string()
    }

    #[test]
    fn finds_columns_by_name() {
        let schema = samples::schema();
        for (i, column) in schema.columns().iter().enumerate() {
            assert_eq!(schema.column(&column.name), Some(i));
        }
        assert_eq!(schema.column("nothing"), None);
        assert_eq!(schema.data_columns(), 10);
        assert_eq!(
            schema.require("doubel").unwrap_err().to_string(),
            "there is no column `doubel` (did you mean `double`?)"
        );
    }

    #[test]
    fn rejects_what_is_not_a_schema() {
        let x = || Column::new("x", Kind::F64);
        assert_eq!(rejection(vec![x(), x()]), "there are two columns `x`");
        assert_eq!(rejection(vec![Column::score("s", Kind::F32), x()]), "the column `x` comes after a score");
        assert_eq!(rejection(vec![x().range(2.0, 1.0)]), "the column `x` has a min of 2 above its max of 1");
        assert_eq!(
            rejection(vec![Column::new("x", Kind::Str).range(2.0, None)]),
            "the column `x` cannot have a range: only numbers that clients write can (str)"
        );
        assert_eq!(
            rejection(vec![x().range(f64::NAN, None)]),
            "the column `x` has a bound that is not a finite number"
        );
        assert!(rejection(vec![Column::new("", Kind::F64)]).starts_with("a column's name has 0 bytes"));
        assert!(rejection(vec![Column::new("__key", Kind::F64)]).starts_with("`__key` cannot name a column"));
        let stored = Schema::new(SchemaId(1), vec![Column::new("fraud_\u{202e}amount", Kind::F64)]);
        assert!(stored.is_ok(), "it was allowed once");
        assert!(
            rejection((0..=MAX_COLUMNS).map(|i| Column::new(format!("c{i}"), Kind::F64)).collect())
                .starts_with("the schema has 1025 columns")
        );
        let wide = (0..5).map(|i| Column::new(format!("c{i}"), Kind::Vector(65_536))).collect();
        assert_eq!(rejection(wide), "a row takes at least 1310725 bytes, more than the limit of 1048576");
    }

    #[test]
    fn survives_serde() {
        let schema = samples::schema();
        let text = serde_json::to_string(&schema).unwrap();
        assert_eq!(serde_json::from_str::<Schema>(&text).unwrap(), schema);
        let broken = text.replace("\"small\"", "\"flag\"");
        assert!(
            serde_json::from_str::<Schema>(&broken).unwrap_err().to_string().contains("two columns `flag`")
        );
    }

    /// The sample schema with a data column in the middle and one more score.
    fn evolved() -> Schema {
        let old = samples::schema();
        let mut columns = old.columns().to_vec();
        columns.insert(2, Column::new("extra", Kind::Str).nullable());
        columns.insert(2, Column::new("count", Kind::I64).nullable());
        columns.push(Column::score("second", Kind::F64));
        old.evolve(SchemaId(9), columns, &[]).unwrap()
    }

    #[test]
    fn an_evolved_schema_reads_old_rows() {
        let old = samples::schema();
        let new = evolved();
        let bytes = samples::row(&old);
        let before = RowRef::new(&old, &bytes).unwrap();
        let after = RowRef::new(&new, &bytes).unwrap();
        assert_eq!(after.schema_id(), SchemaId(7));
        for (i, column) in new.columns().iter().enumerate() {
            let expected = old.column(&column.name).map_or(Scalar::Null, |i| before.value(i));
            assert_eq!(after.value(i), expected, "{}", column.name);
        }
        assert_eq!(after.value(new.column("note").unwrap()), Scalar::Str("zwölf"));
        let error = crate::row::check(&new, after, Writer::Client).unwrap_err();
        assert_eq!(
            error.message,
            "the column `count` was added to the map, and the row is packed without it"
        );
        assert_eq!(
            RowRef::new(&old, &9u32.to_le_bytes()).unwrap_err().message,
            "the row was written under schema 9; the map has schema 7"
        );
    }

    #[test]
    fn columns_that_are_listed_in_another_order_keep_their_values() {
        let old = samples::schema();
        let mut columns = old.columns().to_vec();
        columns[..old.data_columns()].reverse();
        columns.insert(1, Column::new("extra", Kind::I64).nullable());
        let new = old.evolve(SchemaId(9), columns, &[]).unwrap();
        let bytes = samples::row(&old);
        let before = RowRef::new(&old, &bytes).unwrap();
        let after = RowRef::new(&new, &bytes).unwrap();
        for (i, column) in old.columns().iter().enumerate() {
            assert_eq!(after.value(new.column(&column.name).unwrap()), before.value(i), "{}", column.name);
        }
    }

    #[test]
    fn scoring_an_old_row_brings_it_to_the_new_schema() {
        let old = samples::schema();
        let new = evolved();
        let second = new.column("second").unwrap();
        let bytes =
            crate::row::with_scores(&new, &samples::row(&old), &[(second, Scalar::F64(0.25))]).unwrap();
        let row = RowRef::new(&new, &bytes).unwrap();
        assert_eq!(row.schema_id(), SchemaId(9));
        assert_eq!(row.value(second), Scalar::F64(0.25));
        assert_eq!(row.value(new.column("note").unwrap()), Scalar::Str("zwölf"));
    }

    #[test]
    fn evolution_rejects_what_stored_rows_do_not_fit() {
        let old = samples::schema();
        let rejection = |change: fn(&mut Vec<Column>)| {
            let mut columns = old.columns().to_vec();
            change(&mut columns);
            old.evolve(SchemaId(9), columns, &[]).unwrap_err().message.into_owned()
        };
        assert_eq!(rejection(|columns| drop(columns.remove(0))), "the column `flag` is missing");
        assert_eq!(rejection(|columns| columns[0].kind = Kind::I32), "the column `flag` is bool, not i32");
        assert_eq!(
            rejection(|columns| columns.insert(0, Column::new("new", Kind::I32))),
            "the new column `new` is not nullable: stored rows lack it"
        );
    }
}
