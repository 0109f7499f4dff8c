//! A reader of Avro's binary encoding, for the keys and values of Kafka records.
//!
//! `schema` parses the writer's schema, `evolution` adds the fields of later versions to it, and `datum`
//! decodes data by it, with bounds on depth and allocation. Enums become their names, and maps are read like
//! records.

mod datum;
mod evolution;
mod schema;

pub(super) use self::schema::Schema;

#[cfg(test)]
mod tests {
    use embergrid_types::Result;
    use serde_json::{Value, json};

    use super::*;

    fn schema(fields: Value) -> Schema {
        let schema = json!({"type": "record", "name": "R", "namespace": "n", "fields": fields});
        Schema::parse(&[schema.to_string()]).unwrap()
    }

    fn read(fields: Value, bytes: &[u8]) -> Result<Value> {
        schema(fields).decode(bytes)?.to_json()
    }

    #[test]
    fn values_are_read_by_the_writers_schema() {
        let fields = json!([
            {"name": "a", "type": ["null", "long"]},
            {"name": "b", "type": {"type": "array", "items": "string"}},
            {"name": "c", "type": {"type": "bytes", "logicalType": "decimal", "scale": 2}},
        ]);
        let bytes = [2, 3, 2, 2, b'x', 0, 2, 0xfb];
        assert_eq!(read(fields.clone(), &bytes).unwrap(), json!({"a": -2, "b": ["x"], "c": -0.05}));
        assert!((0..bytes.len()).all(|len| read(fields.clone(), &bytes[..len]).is_err()));
    }

    #[test]
    fn depth_and_allocation_are_bounded() {
        assert!(read(json!([{"name": "a", "type": "R"}]), &[]).unwrap_err().message.contains("nested"));
        let nulls = json!([{"name": "a", "type": {"type": "array", "items": "null"}}]);
        assert!(read(nulls, &[0xfe, 0xff, 0xff, 0xff, 0x7f, 0]).unwrap_err().message.contains("values"));
    }

    #[test]
    fn a_decimal_in_an_array_keeps_the_digits_of_an_integer() {
        let decimal = json!({"type": "bytes", "logicalType": "decimal"});
        let fields = json!([{"name": "a", "type": {"type": "array", "items": decimal}}]);
        assert_eq!(
            read(fields, &[2, 18, 1, 0, 0, 0, 0, 0, 0, 0, 1, 0]),
            Ok(json!({"a": ["18446744073709551617"]}))
        );
    }

    #[test]
    fn a_big_decimal_has_its_own_scale() {
        let fields = json!([{"name": "a", "type": {"type": "bytes", "logicalType": "big-decimal"}}]);
        assert_eq!(read(fields, &[6, 2, 125, 4]), Ok(json!({"a": 1.25})));
    }

    #[test]
    fn the_default_of_a_record_takes_those_of_its_fields_within_bounds() {
        let added = |fields: Value| {
            let mut writer = schema(json!([]));
            let inner = json!({"type": "record", "name": "I", "fields": fields});
            writer.add_fields_of(&schema(json!([{"name": "a", "type": inner, "default": {"y": 1}}])));
            writer.decode(&[]).and_then(|datum| datum.to_json())
        };
        let fields = ["x", "y"].map(|name| json!({"name": name, "type": "int", "default": 4}));
        assert_eq!(added(json!(fields)), Ok(json!({"a": {"x": 4, "y": 1}})));
        let cyclic = ["l", "r"].map(|name| json!({"name": name, "type": "I", "default": {}}));
        assert!(added(json!(cyclic)).is_err());
    }

    #[test]
    fn an_added_field_has_its_first_default_and_a_renamed_one_its_value() {
        let mut writer = schema(json!([{"name": "a", "type": "int"}]));
        let decimal = json!({"type": "bytes", "logicalType": "decimal", "scale": 1});
        writer.add_fields_of(&schema(json!([
            {"name": "b", "type": "int", "aliases": ["a"], "default": 0},
            {"name": "c", "type": ["null", decimal], "default": "\u{ff}"},
            {"name": "d", "type": "int"},
        ])));
        writer.add_fields_of(&schema(json!([{"name": "c", "type": decimal, "default": "x"}])));
        assert_eq!(writer.decode(&[6]).unwrap().to_json(), Ok(json!({"a": 3, "b": 3, "c": -0.1})));
    }
}
