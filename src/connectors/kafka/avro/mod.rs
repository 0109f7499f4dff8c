//! Avro's binary encoding, read by the writer's schema, with bounds on depth and allocation.
//!
//! Timestamps and dates become timestamps; decimals, enums and UUIDs become text; maps are read like records.

mod datum;
mod schema;

pub(super) use self::{
    datum::{Datum, uuid_text},
    schema::Schema,
};

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use embergrid_base::types::Result;

    fn read(fields: Value, bytes: &[u8]) -> Result<Value> {
        let schema = json!({"type": "record", "name": "R", "namespace": "n", "fields": fields});
        Ok(Schema::parse(&[schema.to_string()])?.decode(bytes)?.to_json())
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
        let digits = "18446744073709551617";
        assert_eq!(Datum::Array(vec![Datum::Decimal(digits.into())]).to_json(), json!([digits]));
    }
}
