//! The pages of the console. A page calls the operations of [`crate::admin`] as the user, and arranges the results in the
//! components of [`view`].

mod acls;
mod assets;
mod balance;
mod clients;
mod context;
mod dead_letters;
mod delete_records;
mod deleted_topics;
mod explain;
mod failure;
mod form;
mod group;
mod group_queue;
mod group_reset;
mod groups;
mod layout;
mod mirrors;
mod overview;
mod produce;
mod quotas;
mod reassignments;
mod record_numbers;
mod record_search;
mod record_view;
mod records;
mod routes;
mod runbook;
#[cfg(feature = "schema-registry")]
mod schemas;
mod setting_change;
mod settings;
mod sort;
mod text;
mod topic;
mod topics;
mod transactions;
mod user_groups;
mod users;
mod view;

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse as _, Redirect, Response};
use axum::routing::{MethodFilter, on};
use serde_json::Value;

pub(super) use self::assets::assets;
use self::context::Context;
use self::failure::Failure;
pub(super) use self::layout::{login_page, onward_page, rejection_page};
use self::routes::{ROUTES, Route};
use self::text::Url;
use self::view::{Html, Notice, Page, Tone};
use super::{ConsoleSession, FormFields};
use crate::telemetry::text::json_line;

/// What a handler returns.
enum Reply {
    Page(Page),
    Other(Response),
}

impl From<Page> for Reply {
    fn from(page: Page) -> Reply {
        Reply::Page(page)
    }
}

impl From<Url> for Reply {
    fn from(next: Url) -> Reply {
        Reply::Other(Redirect::to(&next.to_string()).into_response())
    }
}

impl From<Value> for Reply {
    fn from(json: Value) -> Reply {
        Reply::Other(([(header::CONTENT_TYPE, "application/json")], json_line(&json)).into_response())
    }
}

/// A change that the next page confirms. Its URL carries only a number, so a link cannot put words on a page.
#[derive(Clone, Copy)]
enum Done {
    Created,
    Saved,
    Deleted,
    Produced,
    Resumed,
    OffsetsReset,
    Aborted,
}

impl Done {
    const MESSAGES: [&str; 7] = [
        "Created.",
        "The change is saved.",
        "Deleted.",
        "The record is written.",
        "The group is resumed.",
        "The offsets are reset.",
        "The transaction is aborted.",
    ];

    fn then(self, next: Url) -> Reply {
        next.with("done", &(self as usize).to_string()).into()
    }

    /// Shows the doubtful values of a change that is made, before the user goes on to `next`.
    fn with_warnings(self, warnings: &[String], next: Url) -> Reply {
        if warnings.is_empty() {
            return self.then(next);
        }
        let done = Notice::new(Tone::Good, "", Done::MESSAGES[self as usize]);
        let page = Page::new("Check your input").with(&done.link(view::Span::link("Continue", next)));
        warnings.iter().fold(page, |page, it| page.with(&Notice::new(Tone::Warning, it, ""))).into()
    }
}

pub(super) fn router() -> Router {
    let routes = ROUTES.iter();
    #[cfg(feature = "schema-registry")]
    let routes = routes.chain(schemas::ROUTES);
    routes.fold(Router::new(), |router, route| {
        let methods =
            if route.post.is_some() { MethodFilter::GET.or(MethodFilter::POST) } else { MethodFilter::GET };
        router.route(&Url::new(route.path).to_string(), on(methods, move |request| serve(route, request)))
    })
}

async fn serve(route: &'static Route, request: Request) -> Response {
    let (mut request, _) = request.into_parts();
    let session = request.extensions.remove::<Arc<ConsoleSession>>();
    let (Some(session), Some(fields)) = (session, request.extensions.remove::<FormFields>()) else {
        return StatusCode::UNAUTHORIZED.into_response();
    };
    let query = FormFields::parse(request.uri.query().unwrap_or_default().as_bytes());
    // No page has more parameters, and each would be repeated in the links of a page.
    let url = query.iter().take(32).fold(Url::new(route.path), |url, (name, value)| url.with(name, value));
    let (user, is_post) = (Arc::clone(&session), request.method == Method::POST);
    let work = move || async move {
        let result = match user.client().await {
            Ok(client) => {
                respond(route, is_post, &Context::new(Arc::clone(&user), client, fields, url.without("done")))
                    .await
            }
            Err(error) => Err(error.into()),
        };
        result.unwrap_or_else(|failure| failure_response(route, &user, &failure))
    };
    let response = session.run(work).await;
    response.unwrap_or_else(|| {
        rejection_page(
            StatusCode::SERVICE_UNAVAILABLE,
            "This node is stopping",
            "Open the console of another node.",
        )
    })
}

/// A rejected form is shown again, with the reason above it.
async fn respond(route: &Route, is_post: bool, cx: &Context) -> Result<Response, Failure> {
    let done = cx.text("done").parse().ok().and_then(|index: usize| Done::MESSAGES.get(index));
    let (mut status, mut notice) = (StatusCode::OK, done.map(|text| Notice::new(Tone::Good, "", text)));
    let reply = match route.post.filter(|_| is_post) {
        None => (route.get)(cx).await?,
        Some(post) => match post(cx).await {
            Ok(reply) => {
                notice = None;
                reply
            }
            Err(failure) if route.is_for_script => return Err(failure),
            Err(failure) => {
                (status, notice) = (failure.status(), Some(failure.notice(&cx.session.principal, None)));
                (route.get)(cx).await.map_err(|_| failure)?
            }
        },
    };
    Ok(match reply {
        Reply::Other(response) => response,
        Reply::Page(mut page) => {
            page.blocks.splice(..0, notice.map(|notice| Html::new(&notice)));
            layout::respond(status, &cx.session, route.path, &page)
        }
    })
}

fn failure_response(route: &Route, session: &ConsoleSession, failure: &Failure) -> Response {
    if route.is_for_script {
        return (failure.status(), failure.sentence(&session.principal)).into_response();
    }
    let page = Page::new(layout::section(route.path)).with(&failure.notice(&session.principal, None));
    layout::respond(failure.status(), session, route.path, &page)
}
