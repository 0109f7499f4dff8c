//! The methods against the definition of Shapley values. The Python package's tests compare them with the
//! libraries.

use proptest::{collection::vec, prelude::*, sample::select};

use super::*;
use crate::{
    Backend, DType, Dim, Format, Model, Tensor,
    forest::{Aggregate, Ensemble, Mode, Node, Tree, Weight},
    operators::{of_f64, to_f64},
};

const FEATURES: usize = 5;

/// Shapley values by enumeration of all coalitions, which are bit sets.
fn enumerate(value: impl Fn(usize) -> f64) -> Attribution {
    let factorial = |n: usize| (1..=n).product::<usize>() as f64;
    let shapley = |feature: usize| {
        let term = |set: usize| {
            let size = set.count_ones() as usize;
            (value(set | 1 << feature) - value(set)) * factorial(size) * factorial(FEATURES - 1 - size)
        };
        (0..1 << FEATURES).filter(|set| set >> feature & 1 == 0).map(term).sum::<f64>() / factorial(FEATURES)
    };
    Attribution { base: value(0), contributions: (0..FEATURES).map(shapley).collect() }
}

fn assert_close(given: &Attribution, expected: &Attribution) {
    let mut pairs =
        given.contributions.iter().zip(&expected.contributions).chain([(&given.base, &expected.base)]);
    assert!(pairs.all(|(a, b)| (a - b).abs() < 1e-12), "{given:?} is not {expected:?}");
}

fn add_leaf(tree: &mut Tree, value: f64, cover: f64) -> u32 {
    tree.nodes.push(Node::Leaf { first: tree.weights.len() as u32, count: 1 });
    tree.weights.push(Weight { target: 0, value });
    tree.covers.push(cover);
    tree.nodes.len() as u32 - 1
}

/// Splits a leaf. The second child gets `value`, and the first `share` of the cover.
fn split(tree: &mut Tree, at: usize, (feature, threshold): (usize, f64), share: f64, value: f64) {
    let cover = tree.covers[at];
    let on_true = add_leaf(tree, 1.0, cover * share);
    let on_false = add_leaf(tree, value, cover * (1.0 - share));
    let feature = feature as u32;
    let missing_true = value > 0.0;
    tree.nodes[at] = Node::Split { feature, threshold, mode: Mode::Lt, on_true, on_false, missing_true };
}

fn leaf() -> Tree {
    let mut tree = Tree::default();
    add_leaf(&mut tree, 1.0, 1.0);
    tree
}

fn prepare(tree: Tree) -> Option<TreeShap> {
    let ensemble =
        Ensemble { trees: vec![tree], targets: 1, aggregate: Aggregate::Running, base: Vec::new() };
    TreeShap::of_targets(&ensemble, 1.0)?.pop()
}

/// The expected value below a node if the features in `known` are.
fn expectation(tree: &Tree, at: u32, row: &[f64], known: usize) -> f64 {
    let below = |child| expectation(tree, child, row, known);
    let weighted = |child| below(child) * tree.covers[child as usize] / tree.covers[at as usize];
    match tree.nodes[at as usize] {
        Node::Leaf { first, .. } => tree.weights[first as usize].value,
        node @ Node::Split { feature, on_true, on_false, .. } if known >> feature & 1 == 1 => {
            below(if node.holds(row[feature as usize], &[]) { on_true } else { on_false })
        }
        node => node.children().unwrap().into_iter().map(weighted).sum(),
    }
}

proptest! {
    #[test]
    fn tree_shap_equals_enumeration(
        splits in vec((0..64_usize, (0..FEATURES, 0.0..1.0), select(&[0.0, 1e-9, 0.2, 0.5, 0.9, 1.0][..]), -1.0..1.0), 0..30),
        row in vec(prop_oneof![4 => 0.0..1.0, 1 => Just(f64::NAN)], FEATURES),
    ) {
        let mut tree = leaf();
        for (pick, test, share, value) in splits {
            let is_open = |at: &usize| tree.nodes[*at].children().is_none() && tree.covers[*at] > 0.0;
            let at = (0..tree.nodes.len()).filter(is_open).cycle().nth(pick).unwrap();
            split(&mut tree, at, test, share, value);
        }
        let expected = enumerate(|known| expectation(&tree, 0, &row, known));
        assert_close(&prepare(tree).unwrap().explain(&row), &expected);
    }
}

/// A tree that gives 1 if all of its features are below 1, each for 99 % of the data, else 0.
fn conjunction(features: usize) -> Tree {
    let mut tree = leaf();
    (0..features).for_each(|at| split(&mut tree, (2 * at).saturating_sub(1), (at, 1.0), 0.99, 0.0));
    tree
}

#[test]
fn the_deepest_tree_loses_no_precision() {
    let base = 0.99_f64.powi(256);
    let symmetric = Attribution { base, contributions: vec![(1.0 - base) / 256.0; 256] };
    assert_close(&prepare(conjunction(256)).unwrap().explain(&[0.0; 256]), &symmetric);
    assert!(prepare(conjunction(257)).is_none());
}

#[test]
fn trees_without_valid_covers_or_with_shared_children_have_no_tree_shap() {
    for covers in [vec![], vec![0.0; 3], vec![1.0, -1.0, 2.0], vec![1.0, f64::NAN, 1.0]] {
        assert!(prepare(Tree { covers, ..conjunction(1) }).is_none());
    }
    let mut shared = conjunction(2);
    shared.nodes[2] = shared.nodes[1];
    assert!(prepare(shared).is_none());
}

#[test]
fn permutations_are_exact_for_pairwise_interactions() {
    let row = [1.0, -2.0, 0.5, 3.0, 7.0];
    let references = [[0.0, 1.0, 2.0, -1.0, 4.0], [0.3, 0.1, -1.0, 2.0, 0.0]];
    let model = |reference: usize, is_known: &dyn Fn(usize) -> bool| {
        let x = |at| -> f64 { if is_known(at) { row[at] } else { references[reference][at] } };
        x(0) * x(1) + (x(1) * x(2)).sin() + x(0).max(x(3))
    };
    let estimated = permutation::estimate(FEATURES, 2, |reference, coalitions| {
        Ok::<_, ()>(coalitions.iter().map(|known| model(reference, &|at| known.contains(at))).collect())
    });
    let mean =
        |known: usize| (0..2).map(|reference| model(reference, &|at| known >> at & 1 == 1) / 2.0).sum();
    assert_close(&estimated.unwrap(), &enumerate(mean));
}

fn fixture(name: &str, backend: Backend) -> Model {
    let path = format!("{}/../../tests/model/fixtures/{name}/model.onnx", env!("CARGO_MANIFEST_DIR"));
    let options = Options { backend: Some(backend), ..Options::default() };
    Model::load(&std::fs::read(path).unwrap(), Format::Onnx, &options).unwrap()
}

/// Checks that `link` turns the explained margins into the model's last output.
fn check_linear(model: &Model, link: fn(&[f64], usize) -> f64) {
    let port = &model.inputs()[0];
    let last = model.outputs().len() - 1;
    let (Dim::Fixed(width), DType::F32 | DType::F64) = (&port.shape[1], port.dtype) else {
        panic!("{port:?}")
    };
    let row: Vec<f64> = (0..*width).map(|at| at as f64 / 64.0).collect();
    let input = Tensor::new([1, *width], of_f64(row.clone(), port.dtype).unwrap());
    let outputs = to_f64(model.run(&[input.view()]).unwrap()[last].view()).unwrap();
    let margin = |element| {
        let Some(Margin::Linear(affine)) = model.margin(last, element) else {
            panic!("{:?}", model.summary())
        };
        let Attribution { base, contributions } = affine.explain(&row, &vec![1.0; *width]);
        base + contributions.iter().sum::<f64>()
    };
    let margins: Vec<f64> = (0..outputs.len()).map(margin).collect();
    for (at, output) in outputs.iter().enumerate() {
        assert!(
            (link(&margins, at) - output).abs() < 1e-5 * output.abs().max(1.0),
            "{margins:?}: {outputs:?}"
        );
    }
}

#[test]
fn linear_models_are_recognised_on_every_backend() {
    for backend in [Backend::Native, Backend::Ndarray] {
        for name in ["lasso_scaled", "elastic_double", "linear_two_targets", "ridge_classifier"] {
            check_linear(&fixture(name, backend), |margins, at| margins[at]);
        }
        check_linear(&fixture("logistic", backend), |margins, at| 1.0 / (1.0 + (-margins[at]).exp()));
        check_linear(&fixture("logistic_double", backend), |margins, at| {
            margins[at].exp() / margins.iter().map(|margin| margin.exp()).sum::<f64>()
        });
    }
}

#[test]
fn other_models_have_no_exact_method() {
    for name in ["polynomial", "normalized", "imputed", "mlp_binary", "xgb_multiclass"] {
        let model = fixture(name, Backend::Native);
        assert!((0..2).all(|output| model.margin(output, 0).is_none()), "{name}");
    }
}
