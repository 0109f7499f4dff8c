//! Convolutions, pools and normalisations.

use super::{
    file::{Attribute, Kind, file, floats},
    numbers,
};

/// Models of one operator, for images of this many channels.
pub(crate) fn operators(channels: usize) -> Vec<(&'static str, Vec<u8>)> {
    let window = |size: usize, stride: i64, pad: usize| -> Vec<Attribute> {
        vec![
            ("kernel_shape", Kind::Ints(vec![size as i64; 2])),
            ("strides", Kind::Ints(vec![stride; 2])),
            ("pads", Kind::Ints(vec![pad as i64; 4])),
        ]
    };
    let conv = |size: usize, stride: i64, groups: usize| {
        let shape = [channels, channels / groups, size, size];
        let attributes = [window(size, stride, size / 2), vec![("group", Kind::Int(groups as i64))]].concat();
        file("Conv", &["x", "w"], &attributes, [floats(&shape, &numbers(shape.iter().product()))])
    };
    let norm = |op, inputs: &[&str], attributes: &[Attribute]| {
        file(op, inputs, attributes, std::iter::repeat(floats(&[channels], &vec![0.5; channels])))
    };
    vec![
        ("Conv 3x3", conv(3, 1, 1)),
        ("Conv 3x3, stride 2", conv(3, 2, 1)),
        ("Conv 1x1", conv(1, 1, 1)),
        ("Conv 5x5", conv(5, 1, 1)),
        ("Conv 3x3, 2 groups", conv(3, 1, 2)),
        ("Conv 3x3, depthwise", conv(3, 1, channels)),
        ("MaxPool 2x2", file("MaxPool", &["x"], &window(2, 2, 0), None)),
        ("MaxPool 3x3", file("MaxPool", &["x"], &window(3, 2, 1), None)),
        ("AveragePool 2x2", file("AveragePool", &["x"], &window(2, 2, 0), None)),
        ("GlobalAveragePool", file("GlobalAveragePool", &["x"], &[], None)),
        ("GlobalMaxPool", file("GlobalMaxPool", &["x"], &[], None)),
        ("BatchNormalization", norm("BatchNormalization", &["x", "scale", "bias", "mean", "variance"], &[])),
        ("InstanceNormalization", norm("InstanceNormalization", &["x", "scale", "bias"], &[])),
        (
            "GroupNormalization",
            norm("GroupNormalization", &["x", "scale", "bias"], &[("num_groups", Kind::Int(2))]),
        ),
    ]
}
