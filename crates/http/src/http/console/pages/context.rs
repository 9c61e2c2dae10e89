//! What a page knows of its request.

use std::pin::Pin;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use super::failure::{Failure, Outcome, invalid};
use super::sort::Sort;
use super::text::Url;
use super::view::{Notice, Pager};
use crate::admin::{AdminClient, AdminError};
use crate::http::console::{ConsoleSession, FormFields};
use crate::types::NodeId;

/// How long a page waits for details that it can do without.
pub(super) const DETAIL_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a change may take to reach this node before the next page is shown without it.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(2);
const PROPAGATION_INTERVAL: Duration = Duration::from_millis(20);

pub(super) type Pending<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

pub(super) struct Context {
    pub(super) session: Arc<ConsoleSession>,
    pub(super) client: Arc<AdminClient>,
    pub(super) fields: FormFields,
    /// The path and the query of the request.
    pub(super) url: Url,
    /// The search text in lower case.
    search: String,
}

impl Context {
    pub(super) fn new(
        session: Arc<ConsoleSession>,
        client: Arc<AdminClient>,
        fields: FormFields,
        url: Url,
    ) -> Context {
        Context { search: fields.text("q").trim().to_lowercase(), session, client, fields, url }
    }

    pub(super) fn text(&self, name: &str) -> &str {
        self.fields.text(name)
    }

    pub(super) fn is_set(&self, name: &str) -> bool {
        !self.text(name).is_empty()
    }

    /// The number in a field, or `None` if the field is empty.
    pub(super) fn number<T: FromStr>(&self, name: &str) -> Outcome<Option<T>> {
        let text = self.text(name).trim();
        let parse =
            || text.parse().map_err(|_| invalid(format!("Invalid {name} {text}: use a whole number")));
        (!text.is_empty()).then(parse).transpose()
    }

    pub(super) fn required_number<T: FromStr>(&self, name: &str) -> Outcome<T> {
        self.number(name)?.ok_or_else(|| invalid(format!("Enter a number for the {name}")))
    }

    /// True if nothing is searched for, or one of `texts` contains the search text in any case.
    pub(super) fn matches(&self, texts: &[&str]) -> bool {
        self.search.is_empty() || texts.iter().any(|text| text.to_lowercase().contains(&self.search))
    }

    /// What an empty list says: `otherwise`, unless a search emptied it.
    pub(super) fn empty(&self, otherwise: &'static str) -> &'static str {
        if self.search.is_empty() { otherwise } else { "Nothing matches this search." }
    }

    pub(super) fn pager(&self, total: usize) -> Pager {
        let page = self.text("page").parse().unwrap_or(1);
        Pager::new(self.url.clone(), page, total, Sort::parse(self.text("sort")))
    }

    /// Asks every online broker at once.
    pub(super) async fn at_brokers<'a, T>(
        &self,
        ask: &dyn Fn(NodeId) -> Pending<'a, Result<T, AdminError>>,
    ) -> Outcome<Vec<(NodeId, Result<T, AdminError>)>> {
        let brokers = self.client.broker_ids().await?;
        let results = join_all(brokers.iter().map(|broker| promptly(ask(*broker)))).await;
        Ok(brokers.into_iter().zip(results).collect())
    }

    /// The notice that stands in place of one part of a page.
    pub(super) fn lacking(&self, part: &str, failure: &Failure) -> Notice {
        failure.notice(&self.session.principal, Some(part))
    }
}

/// Limits the wait for a detail, so that a broker that is down degrades a page instead of holding it up.
pub(super) async fn promptly<T>(detail: Pending<'_, Result<T, AdminError>>) -> Result<T, AdminError> {
    within(DETAIL_TIMEOUT, detail).await
}

pub(super) async fn within<T>(
    limit: Duration,
    detail: Pending<'_, Result<T, AdminError>>,
) -> Result<T, AdminError> {
    let late = || format!("A broker did not respond within {} s", limit.as_secs());
    timeout(limit, detail).await.unwrap_or_else(|_| Err(AdminError::Unreachable(late())))
}

/// Waits until a change that the controller has committed is visible here, so that the next page shows it.
pub(super) async fn propagated<'a>(is_visible: &dyn Fn() -> Pending<'a, bool>) {
    let waiting = async {
        while !is_visible().await {
            sleep(PROPAGATION_INTERVAL).await;
        }
    };
    let _is_late = timeout(PROPAGATION_TIMEOUT, waiting).await;
}
