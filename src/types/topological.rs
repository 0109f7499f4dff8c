//! Topological order of a dependency graph.

/// The depth of each node: 0 if it has no dependencies, else one more than the deepest of them.
/// `dependencies[node]` lists nodes by index.
///
/// # Errors
/// The nodes of one cycle: each depends on the next, and the last on the first.
pub fn depths(dependencies: &[Vec<usize>]) -> Result<Vec<usize>, Vec<usize>> {
    let mut depths: Vec<Option<usize>> = vec![None; dependencies.len()];
    visit(dependencies.len(), |node| {
        let mut depth = 0;
        for &dependency in &dependencies[node] {
            let Some(below) = depths[dependency] else { return Some(dependency) };
            depth = depth.max(below + 1);
        }
        depths[node] = Some(depth);
        None
    })?;
    Ok(depths.into_iter().flatten().collect())
}

/// Depth-first search of a graph whose edges are discovered on the way. `complete` either finishes a node, or
/// returns an unfinished node that it depends on, and is called again once that is finished. It is called at
/// most twice as often as there are nodes.
///
/// # Errors
/// The nodes of one cycle, as for [`depths`].
pub fn visit(nodes: usize, mut complete: impl FnMut(usize) -> Option<usize>) -> Result<(), Vec<usize>> {
    let mut is_finished = vec![false; nodes];
    let mut path = Vec::new();
    for root in 0..nodes {
        if !is_finished[root] {
            path.push(root);
        }

        while let Some(&node) = path.last() {
            match complete(node) {
                Some(dependency) => match path.iter().position(|open| *open == dependency) {
                    Some(start) => return Err(path.split_off(start)),
                    None => path.push(dependency),
                },
                None => {
                    is_finished[node] = true;
                    path.pop();
                }
            }
        }
    }
    Ok(())
}

/// Formats the names of a cycle as `` `a` -> `b` -> `a` ``.
pub fn format_cycle<'a>(cycle: &[usize], name: impl Fn(usize) -> &'a str) -> String {
    let names: Vec<_> = cycle.iter().chain(cycle.first()).map(|node| format!("`{}`", name(*node))).collect();
    names.join(" -> ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_deeper_than_all_its_dependencies() {
        assert_eq!(depths(&[vec![3, 1], vec![2], vec![], vec![]]), Ok(vec![2, 1, 0, 0]));
    }

    #[test]
    fn a_cycle_is_returned_without_the_path_to_it() {
        assert_eq!(depths(&[vec![1], vec![2], vec![3, 1], vec![]]), Err(vec![1, 2]));
        assert_eq!(depths(&[vec![0]]), Err(vec![0]));
    }
}
