//! An operator as the interpreter calls it: a closure over its attributes, and the arguments of one call.

use std::{
    cell::Cell,
    ops::Range,
    sync::{Arc, OnceLock},
};

use burn_backend::{Backend, Shape, TensorMetadata};
use smallvec::{SmallVec, smallvec};

use super::{
    super::{DType, Error, Tensor, TensorView, budget, tensor::Element},
    run::evaluate_in,
    slot::{Given, Reason, Slot, download, upload},
};

/// What an operator gives, in the order of its outputs.
pub(crate) type Outputs<B> = SmallVec<[Given<B>; 1]>;

type Call<B> = dyn Fn(&mut Args<'_, '_, B>) -> Result<Outputs<B>, Reason> + Send + Sync;

/// Arguments in host memory, to be kept beyond a call; none where one is absent.
pub(crate) type Inputs = Vec<Option<Arc<Tensor>>>;

/// An operator compiled for one node.
pub(crate) struct Kernel<B: Backend> {
    /// Whether all its arguments are to be in host memory before it is called.
    home: bool,
    /// Of one that gives strings: the longest that it has itself, in bytes.
    texts: Option<usize>,
    call: Box<Call<B>>,
}

impl<B: Backend> Kernel<B> {
    /// A kernel that reads its arguments in host memory and gives one tensor.
    pub(crate) fn host(
        call: impl Fn(&mut Args<'_, '_, B>) -> Result<Tensor, Reason> + Send + Sync + 'static,
    ) -> Self {
        Kernel::new(true, move |args| Ok(smallvec![Given::Host(call(args)?)]))
    }

    /// A kernel that reads its arguments in host memory and gives several tensors.
    pub(crate) fn host_many(
        call: impl Fn(&mut Args<'_, '_, B>) -> Result<SmallVec<[Tensor; 2]>, Reason> + Send + Sync + 'static,
    ) -> Self {
        Kernel::new(true, move |args| Ok(call(args)?.into_iter().map(Given::Host).collect()))
    }

    /// A kernel that takes its arguments wherever they are.
    pub(crate) fn anywhere(
        call: impl Fn(&mut Args<'_, '_, B>) -> Result<Given<B>, Reason> + Send + Sync + 'static,
    ) -> Self {
        Kernel::new(false, move |args| Ok(smallvec![call(args)?]))
    }

    /// A kernel that takes all its arguments in host memory, to be kept, and the device that it is called for.
    pub(crate) fn whole(
        call: impl Fn(Inputs, &B::Device) -> Result<Vec<Tensor>, Reason> + Send + Sync + 'static,
    ) -> Self {
        Kernel::new(true, move |args| {
            let inputs = args.all()?;
            Ok(call(inputs, args.run.device)?.into_iter().map(Given::Host).collect())
        })
    }

    /// A kernel that another backend computes: for what this one cannot do.
    pub(crate) fn by<O: Backend>(kernel: Kernel<O>) -> Self {
        Kernel::new(true, move |args| {
            let inputs = args.all()?;
            let run = Run { device: &O::Device::default(), rounds: args.run.rounds, before: budget::alive() };
            Ok(evaluate_in(&kernel, &inputs, run)?.into_iter().map(Given::Host).collect())
        })
    }

    fn new(
        home: bool,
        call: impl Fn(&mut Args<'_, '_, B>) -> Result<Outputs<B>, Reason> + Send + Sync + 'static,
    ) -> Self {
        Kernel { home, texts: None, call: Box::new(call) }
    }

    /// The same; it gives strings, and the longest that it has itself is so long.
    pub(crate) fn with_texts(self, longest: usize) -> Self {
        Kernel { texts: Some(longest), ..self }
    }

    pub(crate) fn call(&self, args: &mut Args<'_, '_, B>) -> Result<Outputs<B>, Reason> {
        if self.home {
            args.bring_home()?;
        }
        if !budget::call(args.reading())? && self.texts.is_none() {
            return (self.call)(args);
        }
        // What gives more than its largest argument asks for it by itself.
        let largest = args.count()?;
        let longest = self.texts.map(|longest| longest.max(args.longest_text()));
        let mut call = || budget::ask(largest).and_then(|()| (self.call)(args));
        match longest {
            None => call(),
            Some(longest) => budget::with_texts(longest, call),
        }
    }
}

/// A value that is the same in every run; the backend's copy is made when first asked for.
pub(crate) struct Constant<B: Backend> {
    tensor: Arc<Tensor>,
    /// Whether there is memory for it as the backend holds it, beside the tensor.
    is_kept: bool,
    float: OnceLock<B::FloatTensorPrimitive>,
}

impl<B: Backend> Constant<B> {
    /// One of a loaded model.
    pub(super) fn new(tensor: Arc<Tensor>) -> Self {
        let is_kept = !tensor.dtype().is_float() || budget::hold(tensor.view().bytes()).is_ok();
        Constant { tensor, is_kept, float: OnceLock::new() }
    }

    /// One for a single call.
    pub(super) fn passing(tensor: Arc<Tensor>) -> Self {
        Constant { tensor, is_kept: true, float: OnceLock::new() }
    }

    pub(super) fn tensor(&self) -> &Tensor {
        &self.tensor
    }

    fn float(&self, device: &B::Device) -> Result<B::FloatTensorPrimitive, Reason> {
        if let Some(float) = self.float.get() {
            return Ok(float.clone());
        }
        if !self.is_kept {
            budget::ask(self.tensor.data.len())?;
            return upload::<B>((*self.tensor).clone(), device);
        }
        let float = upload::<B>((*self.tensor).clone(), device)?;
        Ok(self.float.get_or_init(|| float).clone())
    }
}

/// Where an argument comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// A slot; the flag says that nobody reads it afterwards.
    Slot(u32, bool),
    Constant(u32),
    /// An optional argument that is not given.
    Absent,
}

/// What all calls of one run share.
pub(crate) struct Run<'r, B: Backend> {
    pub(super) device: &'r B::Device,
    /// Rounds that loops have taken.
    pub(super) rounds: &'r Cell<usize>,
    /// Bytes that were alive before the slots were filled: those of the graph around this one.
    pub(super) before: usize,
}

impl<B: Backend> Clone for Run<'_, B> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<B: Backend> Copy for Run<'_, B> {}

/// The arguments of one call.
pub(crate) struct Args<'r, 'a, B: Backend> {
    pub(super) slots: &'r mut [Slot<'a, B>],
    pub(super) constants: &'r [Constant<B>],
    pub(super) sources: &'r [Source],
    pub(super) run: Run<'r, B>,
}

impl<'r, B: Backend> Args<'r, '_, B> {
    /// What this call shares with others.
    pub(crate) fn run(&self) -> Run<'r, B> {
        self.run
    }

    /// Counts a round of a loop; fails beyond the limit.
    pub(crate) fn round(&self, limit: usize) -> Result<(), Reason> {
        let rounds = self.run.rounds.get().saturating_add(1);
        self.run.rounds.set(rounds);
        Error::limit("the number of rounds of all loops", rounds, limit).map_err(|error| error.to_string())
    }

    /// The work of reading all arguments in host memory. Who computes with others asks for it by their shapes.
    fn reading(&self) -> usize {
        (0..self.len()).filter_map(|index| self.at_home(index)).map(budget::reading).sum()
    }

    /// Tells the budget what is alive; gives the elements of the largest argument.
    fn count(&self) -> Result<usize, Reason> {
        budget::settle(self.run.before + self.slots.iter().map(Slot::bytes).sum::<usize>());
        budget::work(self.slots.len())?;
        let elements = |index| self.shape(index).map_or(0, |shape| shape.iter().product());
        Ok((0..self.len()).map(elements).max().unwrap_or(0))
    }

    /// Bytes of the longest string among the arguments.
    fn longest_text(&self) -> usize {
        (0..self.len()).filter_map(|index| self.at_home(index)?.longest_text()).max().unwrap_or(0)
    }

    /// The argument as one of a run's results, of which each is a tensor of its own.
    pub(super) fn give(&mut self, index: usize) -> Result<Tensor, Reason> {
        budget::hold(self.copied_bytes(index)?)?;
        self.take(index)
    }

    /// Takes several arguments, which may be the same tensor many times.
    pub(crate) fn take_all(&mut self, indices: Range<usize>) -> Result<Vec<Tensor>, Reason> {
        budget::room(indices.clone().map(|index| self.copied_bytes(index)).sum::<Result<_, _>>()?)?;
        indices.map(|index| self.take(index)).collect()
    }

    /// The bytes that taking an argument copies: none at its last use.
    fn copied_bytes(&mut self, index: usize) -> Result<usize, Reason> {
        if matches!(self.sources.get(index), Some(Source::Slot(_, true))) {
            return Ok(0);
        }
        self.bring_home()?;
        Ok(self.view(index)?.bytes())
    }

    /// Number of arguments, absent ones included.
    pub(crate) fn len(&self) -> usize {
        self.sources.len()
    }

    /// Whether argument `index` is given.
    pub(crate) fn has(&self, index: usize) -> bool {
        !matches!(self.sources.get(index), None | Some(Source::Absent))
    }

    /// Brings all arguments into host memory.
    pub(crate) fn bring_home(&mut self) -> Result<(), Reason> {
        for source in self.sources {
            if let Source::Slot(slot, _) = source {
                self.slots[*slot as usize].bring_home()?;
            }
        }
        Ok(())
    }

    /// The argument, if it is in host memory.
    pub(crate) fn at_home(&self, index: usize) -> Option<TensorView<'_>> {
        match *self.sources.get(index)? {
            Source::Slot(slot, _) => match &self.slots[slot as usize] {
                Slot::Borrowed(view) => Some(*view),
                Slot::Host(tensor) => Some(tensor.view()),
                Slot::Float(_) | Slot::Empty => None,
            },
            Source::Constant(index) => Some(self.constants[index as usize].tensor().view()),
            Source::Absent => None,
        }
    }

    /// The argument in host memory. For kernels made by [`Kernel::host`] only a missing argument is an error.
    pub(crate) fn view(&self, index: usize) -> Result<TensorView<'_>, Reason> {
        self.at_home(index).ok_or_else(|| format!("argument {index} is missing"))
    }

    /// The argument's elements, which are to be of one type, in host memory.
    pub(crate) fn elements<T: Element>(&self, index: usize) -> Result<&[T], Reason> {
        let view = self.view(index)?;
        T::of(view)
            .ok_or_else(|| format!("argument {index} is {}, which does not fit the others", view.dtype()))
    }

    /// The same, or none if the argument is absent.
    pub(crate) fn optional<T: Element>(&self, index: usize) -> Result<Option<&[T]>, Reason> {
        if self.has(index) { self.elements(index).map(Some) } else { Ok(None) }
    }

    /// The argument as 64-bit integers.
    pub(crate) fn i64(&self, index: usize) -> Result<&[i64], Reason> {
        match self.view(index)? {
            TensorView::I64 { data, .. } => Ok(data),
            other => Err(format!("argument {index} is {} where i64 is needed", other.dtype())),
        }
    }

    /// The shape of the argument, wherever it is.
    pub(crate) fn shape(&self, index: usize) -> Result<SmallVec<[usize; 8]>, Reason> {
        if let Some(view) = self.at_home(index) {
            return Ok(SmallVec::from_slice(view.shape()));
        }
        match self.sources.get(index) {
            Some(Source::Slot(slot, _)) => match &self.slots[*slot as usize] {
                Slot::Float(tensor) => Ok(SmallVec::from_slice(&tensor.shape())),
                _ => Err(format!("argument {index} is not computed")),
            },
            _ => Err(format!("argument {index} is missing")),
        }
    }

    /// The type of the argument, wherever it is.
    pub(crate) fn dtype(&self, index: usize) -> Result<DType, Reason> {
        let missing = || format!("argument {index} is missing");
        match self.sources.get(index) {
            Some(Source::Slot(slot, _)) => self.slots[*slot as usize].dtype().ok_or_else(missing),
            Some(Source::Constant(constant)) => Ok(self.constants[*constant as usize].tensor().dtype()),
            _ => Err(missing()),
        }
    }

    /// The argument as a host tensor of its own: moved if nobody else reads it, else copied.
    pub(crate) fn take(&mut self, index: usize) -> Result<Tensor, Reason> {
        if let Some(Source::Slot(slot, true)) = self.sources.get(index) {
            let slot = &mut self.slots[*slot as usize];
            slot.bring_home()?;
            if let Slot::Host(_) = slot
                && let Slot::Host(tensor) = std::mem::replace(slot, Slot::Empty)
            {
                return Ok(tensor);
            }
        }
        if let Some(Source::Slot(slot, _)) = self.sources.get(index) {
            self.slots[*slot as usize].bring_home()?;
        }
        Ok(self.view(index)?.to_tensor())
    }

    /// All arguments in host memory, to be kept beyond the call.
    fn all(&mut self) -> Result<Inputs, Reason> {
        (0..self.len()).map(|index| self.shared(index)).collect()
    }

    /// The argument in host memory, to be kept beyond the call; none if it is absent.
    fn shared(&mut self, index: usize) -> Result<Option<Arc<Tensor>>, Reason> {
        match self.sources.get(index) {
            None | Some(Source::Absent) => Ok(None),
            Some(Source::Constant(constant)) => {
                Ok(Some(Arc::clone(&self.constants[*constant as usize].tensor)))
            }
            Some(Source::Slot(..)) => self.take(index).map(|tensor| Some(Arc::new(tensor))),
        }
    }

    /// Hands floats to the backend, where its other tensors are.
    pub(crate) fn upload(&self, tensor: Tensor) -> Result<B::FloatTensorPrimitive, Reason> {
        upload::<B>(tensor, self.run.device)
    }

    /// The argument as the backend holds floats.
    pub(crate) fn float(&mut self, index: usize) -> Result<B::FloatTensorPrimitive, Reason> {
        match *self.sources.get(index).unwrap_or(&Source::Absent) {
            Source::Absent => Err(format!("argument {index} is missing")),
            Source::Constant(constant) => self.constants[constant as usize].float(self.run.device),
            Source::Slot(slot, last) => {
                let slot = &mut self.slots[slot as usize];
                match std::mem::replace(slot, Slot::Empty) {
                    Slot::Empty => Err(format!("argument {index} is not computed")),
                    Slot::Borrowed(view) => {
                        *slot = Slot::Borrowed(view);
                        upload::<B>(view.to_tensor(), self.run.device)
                    }
                    // Whoever reads a scalar later is not to find what it becomes there.
                    Slot::Host(tensor) if !last && tensor.shape.is_empty() => {
                        *slot = Slot::Host(tensor.clone());
                        upload::<B>(tensor, self.run.device)
                    }
                    Slot::Host(tensor) => {
                        let float = upload::<B>(tensor, self.run.device)?;
                        if !last {
                            *slot = Slot::Float(float.clone());
                        }
                        Ok(float)
                    }
                    Slot::Float(float) => {
                        if !last {
                            *slot = Slot::Float(float.clone());
                        }
                        Ok(float)
                    }
                }
            }
        }
    }
}

/// Gives a tensor another shape. Scalars live in host memory: see [`upload`].
pub(crate) fn reshaped<B: Backend>(
    tensor: B::FloatTensorPrimitive,
    shape: Vec<usize>,
) -> Result<Given<B>, Reason> {
    if shape.is_empty() {
        let tensor = download::<B>(tensor)?;
        return Ok(Given::Host(Tensor { shape, data: tensor.data }));
    }
    Ok(Given::Float(B::float_reshape(tensor, Shape::from(shape))))
}

/// Adds leading dimensions of one until the tensor has `rank` dimensions.
pub(crate) fn widen<B: Backend>(tensor: B::FloatTensorPrimitive, rank: usize) -> B::FloatTensorPrimitive {
    let shape = tensor.shape();
    if shape.num_dims() >= rank {
        return tensor;
    }
    let mut wide = vec![1; rank - shape.num_dims()];
    wide.extend_from_slice(&shape);
    B::float_reshape(tensor, Shape::from(wide))
}
