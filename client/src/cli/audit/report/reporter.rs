//! What all reports share: their header, and their output as text, JSON or HTML.

use std::path::PathBuf;

use serde::Serialize;
use symbolon_client::describe::compliance::Access;
use symbolon_client::{Client, Error, now_ms};
use symbolon_protocol::error::ErrorCode;

use super::document::Document;
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::out::{Done, Stop};
use crate::cli::common::outputs::{Output, Outputs};
use crate::cli::common::parse;

#[derive(Debug, clap::Args)]
pub(super) struct Html {
    /// Also write the report as a self-contained HTML page
    #[arg(long, value_name = "FILE")]
    pub(super) html: Option<PathBuf>,
}

/// What every report's JSON begins with.
#[derive(Serialize)]
struct Header<R> {
    cluster: String,
    cluster_id: String,
    time: String,
    passed: bool,
    /// False if a policy may hide keys from the client.
    has_all_keys: bool,
    /// False if the node that answers is not ready.
    is_current: bool,
    #[serde(flatten)]
    report: R,
}

/// A report's connection and destinations.
pub(super) struct Reporter<'a> {
    context: &'a Context,
    pub(super) client: Client,
    pub(super) access: Access,
    pub(super) html: Option<Output>,
}

impl<'a> Reporter<'a> {
    pub(super) async fn new(context: &'a Context, outputs: &mut Outputs<'_>, Html { html }: &Html) -> Done<Self> {
        let html = outputs.optional(html.as_deref())?;
        let client = context.client(DEADLINE).await?;
        // Only an auditor of the whole cluster may list policies. Anyone else would get a report on some of the keys.
        let hint = |error: Error| {
            if error.code() == ErrorCode::PermissionDenied {
                error.with_hint("a report takes the role auditor on '*'")
            } else {
                error
            }
        };
        let access = Access::read(&client).await.map_err(hint)?;
        access.caveats().for_each(|caveat| context.out.warn(caveat));
        Ok(Self { context, client, access, html })
    }

    /// Writes the report in each form that is wanted. One that has not passed ends the command with exit code 5.
    pub(super) fn publish(self, mut document: Document, report: impl Serialize, passed: bool) -> Done {
        let trust = self.client.trust();
        let out = &self.context.out;
        let cluster = trust.genesis().name.to_string();
        let cluster_id = trust.cluster().to_string();
        let time = parse::rfc3339(now_ms());
        document.subject = format!("Cluster {cluster} ({cluster_id}) at {time}");
        document.subject.extend(self.access.caveats().flat_map(|caveat| ["; ", caveat]));
        if let Some(html) = &self.html {
            html.write(document.to_html()?.as_bytes())?;
        }
        if out.is_json() {
            out.json(&Header {
                cluster,
                cluster_id,
                time,
                passed,
                has_all_keys: !self.access.may_hide_keys,
                is_current: self.access.is_current,
                report,
            })?;
        } else {
            document.print(out)?;
        }
        if passed { Ok(()) } else { Err(Stop::Told(ErrorCode::WrongState.row().exit)) }
    }
}
