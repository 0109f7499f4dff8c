//! Records a forward function as burn's IR, for one number of rows.

use std::panic::{AssertUnwindSafe, catch_unwind};

use burn::{module::Module, tensor::Device};
use burn_capture::{CapturedGraph, TensorId};
use burn_ir::OperationIr;

use crate::{Error, Result, Tensors, linear::unfold_linear_layers};

/// Records `forward`. The graph's inputs are the results of operations `Empty`: unlike tensors that are moved
/// to the capture device they have no values, so a function that branches on an input fails instead of
/// recording one branch.
pub(crate) fn capture<M: Module, I: Tensors, O: Tensors>(
    module: &M,
    sample: &I,
    forward: &impl Fn(&M, I) -> O,
    rows: usize,
) -> Result<CapturedGraph> {
    let device = Device::capture();
    let mut inputs = Vec::new();
    let mut failure = None;

    let captured = device.capture_scope(|scope| {
        let result = catch_panic(|| {
            // A clone would share the running statistics of batch norms, and move those of `module` too.
            let module = module.valid().to_device(&device);
            let placeholders = sample.placeholders(rows, &device);
            inputs.extend(placeholders.ids().into_iter().flatten());
            forward(&module, placeholders).ids()
        });

        let ids = result.and_then(|ids| {
            let ids: Option<Vec<TensorId>> = ids.into_iter().collect();
            ids.ok_or_else(|| "an output is not on the device of the inputs".to_owned())
        });
        match ids {
            Ok(ids) => scope.complete([], ids),
            Err(message) => {
                failure = Some(message);
                scope.complete([], [])
            }
        }
    });

    let mut captured = captured.map_err(|error| Error::Forward(format!("to be recorded: {error}")))?;
    captured.graph.inputs = inputs;
    captured.graph.operations = unfold_linear_layers(&captured.graph.operations);
    match failure {
        Some(message) => Err(explain(&message, &captured, rows)),
        None => Ok(captured),
    }
}

/// Runs a function, and returns the message of its panic. burn reports all misuse of tensors by panics.
pub(crate) fn catch_panic<T>(function: impl FnOnce() -> T) -> std::result::Result<T, String> {
    catch_unwind(AssertUnwindSafe(function)).map_err(|payload| match payload.downcast::<String>() {
        Ok(message) => *message,
        Err(payload) => payload.downcast_ref::<&str>().copied().unwrap_or("it panicked").to_owned(),
    })
}

/// The error for a panic during a recording. If a value was read, burn's message has the id of its tensor.
fn explain(message: &str, captured: &CapturedGraph, rows: usize) -> Error {
    let is_read = |id: TensorId| message.contains(&format!("tensor {id} has no "));

    if captured.graph.inputs.iter().any(|&id| is_read(id)) {
        return Error::DataDependent { tensor: "an input".to_owned() };
    }
    for operation in &captured.graph.operations {
        if operation.outputs().any(|tensor| is_read(tensor.id)) {
            return Error::DataDependent { tensor: format!("the result of `{}`", name_of(operation)) };
        }
    }

    Error::Forward(format!(
        "while it was recorded for {rows} rows. It must accept any number of rows, and use only the module's \
         tensors, its inputs, and tensors that it creates on their device: {message}"
    ))
}

/// The name of an operation's innermost variant, such as `Sort`. The IR offers it only through `Debug`, as in
/// `NumericFloat(F32, Sort(SortOpIr { .. }))`.
pub(crate) fn name_of(operation: &OperationIr) -> String {
    let text = format!("{operation:?}");
    let head = text.split(" {").next().unwrap_or_default();
    head.rsplit(['(', ' ']).nth(1).unwrap_or(head).to_owned()
}
