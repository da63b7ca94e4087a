//! Sign-in by browser: the authorization code flow with PKCE, redirected to a port on loopback (RFC 8252).

use std::process::Stdio;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use symbolon_client::Error;
use symbolon_client::oidc::{Attempt, SignIn, random_text};
use symbolon_protocol::error::ErrorCode;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use zeroize::Zeroizing;

use crate::cli::common::context::Context;
use crate::cli::common::out::{Done, fail};

const PATH: &str = "/oidc/callback";
const WAIT: Duration = Duration::from_secs(300);
/// Browsers open connections that they never use.
const CONNECTION_WAIT: Duration = Duration::from_secs(20);
const MAX_CONNECTIONS: usize = 32;
const HEAD_BYTES: u64 = 64 * 1024;

/// Returns the ID token.
pub(super) async fn sign_in(
    context: &Context,
    issuer: &SignIn,
    nonce: &str,
    port: u16,
    opens: bool,
) -> Done<Zeroizing<String>> {
    let unusable = |error: std::io::Error| {
        Error::new(ErrorCode::LocalFile, format!("cannot listen on port {port} for the browser: {error}"))
            .with_hint("give another --port that the issuer accepts, or use --device")
    };
    let listener = TcpListener::bind(("127.0.0.1", port)).await.map_err(unusable)?;
    let redirect_uri = format!("http://localhost:{}{PATH}", listener.local_addr().map_err(unusable)?.port());
    let attempt = Attempt(random_text());
    let url = issuer.authorization_url(&attempt, &redirect_uri, nonce)?;
    context.out.prompt(&format!("sign in at {url}"));
    if opens {
        open(&url);
    }
    let Ok(query) = timeout(WAIT, redirected(&listener, &attempt)).await else {
        return fail(ErrorCode::DeadlineExceeded, "nobody signed in within five minutes");
    };
    Ok(issuer.finish(&attempt, &redirect_uri, &query).await?.id)
}

/// The address is printed too, so a failure needs no message.
fn open(url: &str) {
    let default = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };
    let mut browser = std::process::Command::new(std::env::var_os("BROWSER").unwrap_or_else(|| default.into()));
    let _ = browser.arg(url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
}

/// The query of the redirect that belongs to the attempt. Other requests are turned away, and do not end it.
async fn redirected(listener: &TcpListener, attempt: &Attempt) -> String {
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => {
                connections.extend(accepted.map(|(stream, _)| timeout(CONNECTION_WAIT, answer(stream, attempt))));
            }
            Some(answered) = connections.next() => {
                if let Ok(Some(query)) = answered {
                    return query;
                }
            }
        }
    }
}

async fn answer(mut stream: TcpStream, attempt: &Attempt) -> Option<String> {
    let mut lines = BufReader::new((&mut stream).take(HEAD_BYTES)).lines();
    let request = lines.next_line().await.ok()??;
    while lines.next_line().await.ok()?.is_some_and(|header| !header.is_empty()) {}
    let query = request.split(' ').nth(1).and_then(|target| target.strip_prefix(PATH)?.strip_prefix('?'));
    let query = query.filter(|query| SignIn::is_answer(attempt, query));
    let (status, text) = match query {
        Some(_) => ("200 OK", "You can close this page. The terminal shows the result."),
        None => ("404 Not Found", "This request does not belong to a sign-in in progress."),
    };
    let head =
        format!("HTTP/1.1 {status}\r\ncontent-type: text/plain\r\nconnection: close\r\ncontent-length: {}", text.len());
    let _ = stream.write_all(format!("{head}\r\n\r\n{text}").as_bytes()).await;
    query.map(str::to_owned)
}
