//! Running calls on another runtime than the one that serves their connection.

use std::panic::resume_unwind;
use std::task::{Context, Poll};

use hyper::{Request, Response};
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tonic::body::Body;
use tonic::codegen::BoxFuture;
use tower::{Layer, Service};

/// Runs a future on another runtime. Dropping the result cancels it, and it stays pending if that runtime shuts down.
pub async fn run_on<T: Send + 'static>(runtime: &Handle, future: impl Future<Output = T> + Send + 'static) -> T {
    let mut task = JoinSet::new();
    task.spawn_on(future, runtime);
    match task.join_next().await {
        Some(Ok(output)) => output,
        Some(Err(error)) if error.is_panic() => resume_unwind(error.into_panic()),
        Some(Err(_)) | None => std::future::pending().await,
    }
}

/// The layer that moves the calls of the client service to a runtime, except those that use shares.
#[derive(Debug, Clone)]
pub struct Dispatch(pub Handle);

impl<S> Layer<S> for Dispatch {
    type Service = Dispatched<S>;
    fn layer(&self, service: S) -> Dispatched<S> {
        Dispatched { service, runtime: self.0.clone() }
    }
}

/// A service behind [`Dispatch`].
#[derive(Debug, Clone)]
pub struct Dispatched<S> {
    service: S,
    runtime: Handle,
}

impl<S> Service<Request<Body>> for Dispatched<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error: Send + 'static, Future: Send + 'static>,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = BoxFuture<Response<Body>, S::Error>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.service.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        if matches!(request.uri().path(), "/symbolon.v1.Symbolon/Sign" | "/symbolon.v1.Symbolon/SignStream") {
            return Box::pin(self.service.call(request));
        }
        let response = self.service.call(request);
        let runtime = self.runtime.clone();
        Box::pin(async move { run_on(&runtime, response).await })
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::convert::Infallible;
    use std::thread;

    use tokio::runtime::Builder;
    use tokio::sync::oneshot;

    use super::*;
    use crate::v1::symbolon_server::SERVICE_NAME;

    #[test]
    fn only_calls_that_use_shares_stay_on_the_calling_thread() {
        let other = Builder::new_multi_thread().worker_threads(1).thread_name("other").build().unwrap();
        let mut service = Dispatch(other.handle().clone()).layer(tower::service_fn(|_: Request<Body>| async {
            let response = Response::builder().extension(thread::current().id()).body(Body::empty());
            Ok::<_, Infallible>(response.unwrap())
        }));
        let own = Builder::new_current_thread().build().unwrap();
        for (method, stays) in [("Sign", true), ("SignStream", true), ("Order", false), ("Signs", false)] {
            let request = Request::post(format!("/{SERVICE_NAME}/{method}")).body(Body::empty()).unwrap();
            let response = own.block_on(service.call(request)).unwrap();
            assert_eq!(response.extensions().get() == Some(&thread::current().id()), stays, "{method}");
        }
    }

    #[tokio::test]
    async fn a_caller_that_goes_away_cancels_the_work() {
        let (started, has_started) = oneshot::channel();
        let (alive, ended) = oneshot::channel::<()>();
        let work = async move {
            let _alive = (alive, started.send(()));
            std::future::pending::<()>().await;
        };
        let runtime = Handle::current();
        tokio::select! {
            () = run_on(&runtime, work) => {}
            _ = has_started => {}
        }
        assert!(ended.await.is_err());
    }
}
