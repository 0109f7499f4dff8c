//! A load-time cache that packs each weight tensor once, however many layers use it.
//!
//! *Packing* copies constant weights into the layout of a kernel, such as the [`Panels`] of matrix
//! multiplication. Without the cache, layers that share a tensor would each keep a copy. Tensors and nodes
//! are identified by their addresses.

use std::{any::Any, cell::RefCell, collections::HashMap, sync::Arc};

use super::{
    super::{Tensor, graph::Node},
    panel::Panels,
};

/// The weights packed and the nodes compiled while one model is loaded.
#[derive(Default)]
pub(crate) struct WeightCache {
    /// The panels of each tensor; `None` if there was no memory for them.
    panels: RefCell<HashMap<*const Tensor, Packed>>,
    /// Compiled state that a node's kernel shares with the columnar program, the form of the model that runs
    /// over tiles of rows.
    nodes: RefCell<HashMap<*const Node, Compiled>>,
    /// Weights that are packed from several tensors, with those tensors.
    combined: RefCell<HashMap<Vec<*const Tensor>, Combined>>,
}

type Compiled = Arc<dyn Any + Send + Sync>;
type Combined = (Vec<Arc<Tensor>>, Compiled);

/// A tensor with its panels.
type Packed = (Arc<Tensor>, Option<Panels>);

impl WeightCache {
    /// The panels of a tensor, made by `pack` on the first call.
    pub(super) fn get(&self, tensor: &Arc<Tensor>, pack: impl FnOnce() -> Option<Panels>) -> Option<Panels> {
        let mut packed = self.panels.borrow_mut();
        // The key is an address, so the entry keeps the tensor alive to prevent its reuse.
        let entry = packed.entry(Arc::as_ptr(tensor)).or_insert_with(|| (Arc::clone(tensor), pack()));
        entry.1.clone()
    }

    /// The packed form of several tensors, such as 8-bit weights and their zero points, made by `pack` on the
    /// first call.
    pub(super) fn of_tensors<T: Any + Send + Sync>(
        &self,
        tensors: Vec<Arc<Tensor>>,
        pack: impl FnOnce() -> Option<T>,
    ) -> Option<Arc<T>> {
        let key: Vec<_> = tensors.iter().map(Arc::as_ptr).collect();
        let known = cached::<T>(self.combined.borrow().get(&key).map(|(_, packed)| packed));
        if known.is_some() {
            return known;
        }

        let packed = Arc::new(pack()?);
        self.combined.borrow_mut().insert(key, (tensors, Arc::clone(&packed) as Compiled));
        Some(packed)
    }

    /// The compiled form of a node, made by `compile` on the first call. The graph outlives the cache.
    pub(super) fn of_node<T: Any + Send + Sync, E>(
        &self,
        node: &Node,
        compile: impl FnOnce() -> Result<T, E>,
    ) -> Result<Arc<T>, E> {
        let known = cached::<T>(self.nodes.borrow().get(&std::ptr::from_ref(node)));
        if let Some(known) = known {
            return Ok(known);
        }

        let compiled = Arc::new(compile()?);
        self.nodes.borrow_mut().insert(node, Arc::clone(&compiled) as _);
        Ok(compiled)
    }
}

/// The value of an entry. One of another type counts as missing, so that the caller replaces it.
fn cached<T: Any + Send + Sync>(entry: Option<&Compiled>) -> Option<Arc<T>> {
    let value: Compiled = Arc::clone(entry?);
    value.downcast::<T>().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weights_are_packed_once_for_each_zero_point() {
        let cache = WeightCache::default();
        let [weights, zero] = [1.0, 2.0].map(|value| Arc::new(Tensor::f32([1], vec![value])));
        let get = |tensors: &[Arc<Tensor>], packed: u8| {
            *cache.of_tensors(tensors.to_vec(), || Some(packed)).unwrap()
        };
        let both = [weights, zero];
        assert_eq!([get(&both, 1), get(&both[..1], 2), get(&both, 3)], [1, 2, 1]);
    }

    #[test]
    fn each_tensor_is_packed_once() {
        let cache = WeightCache::default();
        let packed = std::cell::Cell::new(0);
        let pack = || {
            packed.set(packed.get() + 1);
            Panels::new(&[1.0, 2.0], 2)
        };
        let [one, other] = [1.0, 2.0].map(|value| Arc::new(Tensor::f32([1], vec![value])));
        for tensor in [&one, &one, &other, &one] {
            let mut out = [0.0; 2];
            cache.get(tensor, pack).unwrap().with_bias(&[0.5, 0.0]).multiply(&[2.0], &mut out);
            assert_eq!(out, [2.5, 4.0]);
        }
        assert_eq!(packed.get(), 2);
    }
}
