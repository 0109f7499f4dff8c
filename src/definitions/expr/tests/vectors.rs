//! Vectors, in the interpreter and in programs.

use super::value;

#[test]
fn vectors_are_built_indexed_and_compared() {
    for (text, expected) in [
        ("dot([1, 2], [3, -4.5])", "-6"),
        ("l2_distance(embedding, [3, 4])", "5"),
        ("cosine_distance([small, 0], [0, double])", "1"),
        ("cosine_distance(embedding, [1, 1])", "null"),
        ("dot(embedding, NULL)", "null"),
        ("dot([1, NULL], [1, 1])", "null"),
        ("dot([1, absent], [1, 1])", "null"),
        ("[1, small, 3, 4, double][2]", "7"),
        ("[1, 2.5][small]", "null"),
        ("[1, 2.5][zero]", "null"),
        ("embedding[2] + 1", "1"),
        ("dot(coalesce([absent, 1], [2, 2]), [1, 1])", "4"),
        ("to_vector(X'0000803f')[1]", "1"),
    ] {
        assert_eq!(value(text), expected, "{text}");
    }
    for (text, expected) in [
        ("dot(embedding, [1, 2, 3])", "dot takes vectors of one length, not of 2 and 3 at column 1"),
        ("dot(embedding, 1)", "two vectors, not vector and integer"),
        ("embedding[0]", "a vector of 2 has no element 0"),
        ("embedding[-small]", "the index of a vector is negative"),
        ("embedding[1:2]", "not supported"),
        ("name[1]", "takes a vector or a list, and an integer"),
        ("[1, 'a']", "a vector holds numbers"),
        ("embedding <-> embedding", "l2_distance(a, b)"),
        ("embedding <#> embedding", "l2_distance(a, b)"),
        ("embedding <=> embedding", "l2_distance(a, b)"),
        ("dot(embedding, to_vector(X'0000c07f00000000'))", "no constant vector with NaN"),
        ("dot(embedding, [])", "two vectors, not vector and list<i64>"),
        ("[double * 1e300]", "beyond the range"),
        ("to_vector(X'00')", "4 for each element"),
        ("predict('m', 'label')", "only a SELECT can call predict"),
    ] {
        assert!(value(text).contains(expected), "{text}: {}", value(text));
    }
}
