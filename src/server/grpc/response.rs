//! Responses of gRPC methods: a reply, or an error as the call's status.

use tonic::{Request, Response, Status};

use crate::server::{
    access::{Caller, Guarded},
    service::Service,
};
use embergrid_base::types::Result;
use embergrid_client::wire::to_status;

/// The result of a gRPC method.
pub(super) type Reply<T> = std::result::Result<Response<T>, Status>;

impl Service {
    /// Carries out a call if its caller may make it, and responds with the result. Administrative acts are noted in the audit
    /// log, and so are refusals.
    pub(super) async fn respond<Q, T, F>(
        &self,
        request: Request<Q>,
        work: impl FnOnce(Q, Caller) -> F,
    ) -> Reply<T>
    where
        Q: Guarded,
        F: Future<Output = Result<T>>,
    {
        let caller = Caller::of(request.extensions()).map_err(to_status)?;
        let user = caller.user().cloned();
        let responding = async {
            let request = request.into_inner();
            caller.admit(&request, &self.grid.catalog())?;
            let act = request.act().map(|on| caller.begin(Q::CALL, on));
            let outcome = work(request, caller).await;
            if let Some(act) = act {
                act.end(outcome.as_ref().err()).await;
            }
            outcome
        };
        let refuse = |error| to_status(self.grid.catalog().disclose(error, user.as_deref()));
        responding.await.map(Response::new).map_err(refuse)
    }
}
