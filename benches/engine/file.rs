//! Models of one operator, written as ONNX.

/// Types of elements, as ONNX numbers them.
const FLOAT: u64 = 1;
const INT64: u64 = 7;

/// The value of an attribute.
#[derive(Clone)]
pub(crate) enum Kind {
    Int(i64),
    Ints(Vec<i64>),
}

/// An attribute's name and value.
pub(crate) type Attribute = (&'static str, Kind);

/// A field of a protobuf message that holds bytes.
fn field(number: u64, bytes: &[u8]) -> Vec<u8> {
    [varint(number << 3 | 2), varint(bytes.len() as u64), bytes.to_vec()].concat()
}

/// A field that holds a number.
fn count(number: u64, value: u64) -> Vec<u8> {
    [varint(number << 3), varint(value)].concat()
}

fn varint(mut value: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while value >= 0x80 {
        bytes.push(value as u8 | 0x80);
        value >>= 7;
    }
    bytes.push(value as u8);
    bytes
}

/// An initializer of floats.
pub(crate) fn floats(shape: &[usize], data: &[f32]) -> Vec<u8> {
    let bytes: Vec<u8> = data.iter().flat_map(|value| value.to_le_bytes()).collect();
    tensor(shape, FLOAT, &bytes)
}

/// An initializer of indices.
pub(crate) fn indices(data: &[i64]) -> Vec<u8> {
    let bytes: Vec<u8> = data.iter().flat_map(|value| value.to_le_bytes()).collect();
    tensor(&[data.len()], INT64, &bytes)
}

fn tensor(shape: &[usize], element: u64, bytes: &[u8]) -> Vec<u8> {
    let dims: Vec<u8> = shape.iter().flat_map(|&size| count(1, size as u64)).collect();
    [dims, count(2, element), field(9, bytes)].concat()
}

fn attribute((name, kind): &Attribute) -> Vec<u8> {
    let (number, value) = match kind {
        Kind::Int(value) => (2, count(3, *value as u64)),
        Kind::Ints(values) => (7, values.iter().flat_map(|&value| count(8, value as u64)).collect()),
    };
    [field(1, name.as_bytes()), count(20, number), value].concat()
}

/// A model of one operator from `x` to `y`. Its other inputs are the weights, in their order.
pub(crate) fn file(
    op: &str,
    inputs: &[&str],
    attributes: &[Attribute],
    weights: impl IntoIterator<Item = Vec<u8>>,
) -> Vec<u8> {
    let names = inputs.iter().filter(|input| **input != "x");
    let weights = names
        .zip(weights)
        .flat_map(|(name, weights)| field(5, &[weights, field(8, name.as_bytes())].concat()));
    let weights: Vec<u8> = weights.collect();
    let inputs: Vec<u8> = inputs.iter().flat_map(|input| field(1, input.as_bytes())).collect();
    let attributes: Vec<u8> = attributes.iter().flat_map(|pair| field(5, &attribute(pair))).collect();
    let name = field(4, op.as_bytes());
    let node = [inputs, field(2, b"y"), name, attributes].concat();
    let port = |name: &[u8], element| [field(1, name), field(2, &field(1, &count(1, element)))].concat();
    let ports = [field(11, &port(b"x", FLOAT)), field(12, &port(b"y", FLOAT))].concat();
    let graph = [field(1, &node), weights, ports].concat();
    let import = |domain: &str, version| field(8, &[field(1, domain.as_bytes()), count(2, version)].concat());
    let version = match op {
        "LayerNormalization" => 17,
        "GroupNormalization" => 21,
        "RMSNormalization" => 23,
        // Before version 13 the axes of a reduction are attributes.
        _ => 12,
    };
    [count(1, 8), import("", version), field(7, &graph)].concat()
}
