//! A tiny model whose scores a test can predict.

use embergrid_client::Deployment;

/// A LightGBM model whose trees each give one value if the first input is above 0.5, and another if not.
pub(crate) fn stumps(
    (name, version): (&str, usize),
    objective: &str,
    (feature, width): (&str, usize),
    leaves: &[[i32; 2]],
) -> Deployment {
    let tree = |(at, [low, high]): (usize, &[i32; 2])| {
        format!(
            "Tree={at}\nnum_leaves=2\nsplit_feature=0\nthreshold=0.5\nleft_child=-1\nright_child=-2\n\
             leaf_value={low} {high}\nleaf_count=1 1\ninternal_count=2\n\n"
        )
    };
    let outputs = leaves.len();
    let last = width - 1;
    let trees = String::from_iter(leaves.iter().enumerate().map(tree));
    let names = ["a", "b", "c"][..width].join(" ");
    let infos = ["none"; 3][..width].join(" ");
    let file = format!(
        "tree\nversion=v4\nnum_class={outputs}\nnum_tree_per_iteration={outputs}\nmax_feature_idx={last}\nobjective={objective}\n\
         feature_names={names}\nfeature_infos={infos}\n\n{trees}end of trees\n"
    );
    let manifest = format!(
        "format = 1\nname = '{name}'\nversion = {version}\nfile = 'model.txt'\nkind = 'lightgbm'\n\
         inputs = [{{ name = 'features', type = 'f64', features = ['{feature}'] }}]"
    );
    Deployment {
        name: name.into(),
        manifest: Some(manifest),
        model_file: "model.txt".into(),
        files: vec![("model.txt".into(), file.into())],
        ..Default::default()
    }
}
