//! What the listener needs of an API.

use super::access::Access;
use super::rejection::Rejection;
use super::request::Request;
use super::response::Response;

/// One service's protocol.
pub(crate) trait Api: Send + Sync + 'static {
    type Error: ApiError;

    /// Whether clients may use HTTP/2 as well as HTTP/1.1.
    const SERVES_HTTP2: bool = false;

    /// Paths that load balancers poll. They are left out of the metrics and the audit log.
    const PROBES: &[&str] = &[];

    fn handle(
        &self,
        access: &Access,
        request: &mut Request,
    ) -> impl Future<Output = Result<Response, Self::Error>> + Send;

    /// An error in the form of a second protocol on the same listener, if the request uses that.
    fn adapt_error(_: &Request, _: &Self::Error) -> Option<Response> {
        None
    }
}

/// An error in a service's own form.
pub(crate) trait ApiError: From<Rejection> + Send {
    /// `None` if the log has it already, or must not get a line for each.
    fn log_message(&self) -> Option<&str>;

    /// The name of its kind, in a protocol whose status says little.
    fn code(&self) -> Option<&'static str> {
        None
    }

    fn status(&self) -> u16;

    fn response(&self) -> Response;
}
