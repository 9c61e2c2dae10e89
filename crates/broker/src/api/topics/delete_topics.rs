//! DeleteTopics: by name or by id (KIP-516).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kafka_protocol::messages::TopicName as WireTopicName;

use super::wire_name;
use crate::api::controller_gate::{submit, unexpected, wait_of};
use crate::api::errors::{code_and_message, invalid_request};
use crate::api::forwarding::Forwardable;
use crate::api::mutation_quota::submit_mutation;
use crate::api::{Api, On, RequestContext};
use crate::controller::command::{ApiError, Command, Reply, TopicRef};
use crate::metadata::MetadataImage;
use crate::schema::api::delete_topics_response::DeletableTopicResult;
use crate::schema::api::{DeleteTopicsRequest, DeleteTopicsResponse};
use crate::security::acl::{Operation, Resource};
use crate::types::{ErrorCode, TopicId, TopicName};

/// From this version on there is a code for "deletion is switched off".
const DISABLED_CODE_FROM: i16 = 3;
/// From this version on topics may be named by id.
const IDS_FROM: i16 = 6;

/// Key 20.
pub struct DeleteTopics;

impl Api for DeleteTopics {
    type Request = DeleteTopicsRequest;
    type Response = DeleteTopicsResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=6;
    const ON: On = On::Both;

    async fn handle(cx: &RequestContext, request: DeleteTopicsRequest) -> DeleteTopicsResponse {
        if let Err(error) = check_enabled(cx) {
            return request.error_response(cx.version, &error);
        }
        let timeout = request.timeout();
        let may_delete_any = cx.is_allowed(Operation::Delete, Resource::Cluster);
        // Ids are resolved to names in this node's image then, which is complete only once the controller is active.
        if !may_delete_any && let Err(error) = submit(cx, Command::DeleteTopics(Vec::new()), timeout).await {
            return request.error_response(cx.version, &error);
        }
        let authorize = |operation, name: &str| cx.authorize(operation, Resource::Topic(name));
        let per_topic = (!may_delete_any).then_some::<TopicAuthorizer<'_>>(&authorize);
        let Plan { mut answers, to_delete } =
            Plan::of(&cx.broker.image(), wanted(cx.version, request), per_topic);
        if !to_delete.is_empty() {
            let outcomes = match submit_mutation(cx, Command::DeleteTopics(to_delete.clone()), timeout).await
            {
                Ok(Reply::DeleteTopics(outcomes)) => outcomes,
                Ok(other) => all_failed(to_delete, &unexpected(&other)),
                Err(error) => all_failed(to_delete, &error),
            };
            cx.audit_changes(
                outcomes.iter().filter_map(|(_, outcome)| outcome.as_ref().ok()).map(|(name, _)| &**name),
            );
            answers.extend(outcomes.into_iter().map(|outcome| deleted(note_protection(cx, outcome))));
        }
        // The order must depend only on what the response shows, or it would reveal which topics exist.
        answers.sort_by(|a, b| (&a.name, a.topic_id).cmp(&(&b.name, b.topic_id)));
        answer(answers)
    }
}

impl Forwardable for DeleteTopicsRequest {
    fn timeout(&self) -> Duration {
        wait_of(self.timeout_ms)
    }

    fn check_on_broker(cx: &RequestContext) -> Result<(), ApiError> {
        check_enabled(cx)
    }

    fn error_response(self, version: i16, error: &ApiError) -> DeleteTopicsResponse {
        answer(wanted(version, self).into_iter().map(|(name, id)| failed(name, id, error)).collect())
    }
}

fn check_enabled(cx: &RequestContext) -> Result<(), ApiError> {
    if cx.broker.config.delete_topic_enable {
        Ok(())
    } else if cx.version < DISABLED_CODE_FROM {
        Err(invalid_request("Topic deletion is disabled."))
    } else {
        Err(ErrorCode::TopicDeletionDisabled.into())
    }
}

/// Decides whether the client may perform an operation on the named topic.
type TopicAuthorizer<'a> = &'a (dyn Fn(Operation, &str) -> bool + Sync);

/// What became of one topic: what it is called, or why it is still there.
type Outcome = (TopicRef, Result<(TopicName, TopicId), ApiError>);

fn all_failed(topics: Vec<TopicRef>, error: &ApiError) -> Vec<Outcome> {
    topics.into_iter().map(|topic| (topic, Err(error.clone()))).collect()
}

/// Logs that a protected topic was not deleted, because responses before version 5 have no message. Versions that do not know
/// `TOPIC_DELETION_DISABLED` get another error that is not retriable.
fn note_protection(cx: &RequestContext, mut outcome: Outcome) -> Outcome {
    if let Err(error @ ApiError { code: ErrorCode::TopicDeletionDisabled, .. }) = &mut outcome.1 {
        if cx.broker.repeats.is_due("protected topic") {
            tracing::warn!("Rejected DeleteTopics: {}", error.message.as_deref().unwrap_or_default());
        }
        if cx.version < DISABLED_CODE_FROM {
            error.code = ErrorCode::PolicyViolation;
        }
    }
    outcome
}

fn deleted((topic, outcome): Outcome) -> DeletableTopicResult {
    match (topic, outcome) {
        (_, Ok((name, id))) => result(Some(wire_name(&name)), id),
        (TopicRef::Name(name), Err(error)) => failed(Some(wire_name(&name)), TopicId::NIL, &error),
        (TopicRef::Id(id), Err(error)) => failed(None, id, &error),
    }
}

/// A topic as the client names it: by either, and not by both.
type Wanted = (Option<WireTopicName>, TopicId);

fn wanted(version: i16, request: DeleteTopicsRequest) -> Vec<Wanted> {
    if version >= IDS_FROM {
        return request.topics.into_iter().map(|topic| (topic.name, TopicId(topic.topic_id))).collect();
    }
    request.topic_names.into_iter().map(|name| (Some(name), TopicId::NIL)).collect()
}

/// What is to be done for a request.
#[derive(Default)]
struct Plan {
    /// What is already answered.
    answers: Vec<DeletableTopicResult>,
    /// Topics that were named once. Whether they are there the controller knows: it may have made them, for a client of
    /// another broker, since this one last heard of it.
    to_delete: Vec<TopicRef>,
}

impl Plan {
    /// `per_topic` is `None` for a client that may delete every topic.
    fn of(image: &MetadataImage, wanted: Vec<Wanted>, per_topic: Option<TopicAuthorizer<'_>>) -> Plan {
        let mut plan = Plan::default();
        let mut names: BTreeMap<WireTopicName, usize> = BTreeMap::new();
        let mut ids: BTreeMap<TopicId, usize> = BTreeMap::new();
        for (name, id) in wanted {
            match name {
                Some(name) if id.is_nil() => *names.entry(name).or_default() += 1,
                None if !id.is_nil() => *ids.entry(id).or_default() += 1,
                None => plan.refuse(None, id, "Neither topic name nor id were specified."),
                name => plan.refuse(name, id, "You may not specify both topic name and topic id."),
            }
        }
        let mut once = BTreeSet::new();
        for (&id, &times) in &ids {
            if times > 1 {
                plan.refuse(None, id, "Duplicate topic id.");
            } else if let Some(denied) = per_topic.and_then(|authorize| denial_by_id(image, id, authorize)) {
                plan.answers.push(denied);
            } else {
                once.insert(TopicRef::Id(id));
            }
        }
        for (name, times) in names {
            let id = image.topics().id_of(&name);
            if times > 1 {
                plan.refuse(Some(name), TopicId::NIL, "Duplicate topic name.");
            } else if let Some(code) = per_topic.and_then(|authorize| denial_by_name(image, &name, authorize))
            {
                plan.answers.push(failed(Some(name), TopicId::NIL, &code.into()));
            } else if ids.contains_key(&id) {
                once.remove(&TopicRef::Id(id));
                let why = "The provided topic name maps to an ID that was already supplied.";
                plan.refuse(Some(name), id, why);
            } else {
                once.insert(TopicRef::Name((&**name).into()));
            }
        }
        plan.to_delete = once.into_iter().collect();
        plan
    }

    fn refuse(&mut self, name: Option<WireTopicName>, id: TopicId, why: &str) {
        self.answers.push(failed(name, id, &invalid_request(why)));
    }
}

/// An id is no secret, but the name behind it is shown only to a client that may describe the topic.
fn denial_by_id(
    image: &MetadataImage,
    id: TopicId,
    authorize: TopicAuthorizer<'_>,
) -> Option<DeletableTopicResult> {
    let Some(topic) = image.topics().get_by_id(id) else {
        return Some(failed(None, id, &ErrorCode::UnknownTopicId.into()));
    };
    if authorize(Operation::Delete, &topic.name) {
        return None;
    }
    let name = authorize(Operation::Describe, &topic.name).then(|| wire_name(&topic.name));
    Some(failed(name, id, &ErrorCode::TopicAuthorizationFailed.into()))
}

/// Only a client that may describe the topic learns whether it exists.
fn denial_by_name(image: &MetadataImage, name: &str, authorize: TopicAuthorizer<'_>) -> Option<ErrorCode> {
    if !authorize(Operation::Describe, name) {
        Some(ErrorCode::TopicAuthorizationFailed)
    } else if image.topics().get(name).is_none() {
        Some(ErrorCode::UnknownTopicOrPartition)
    } else {
        (!authorize(Operation::Delete, name)).then_some(ErrorCode::TopicAuthorizationFailed)
    }
}

fn answer(responses: Vec<DeletableTopicResult>) -> DeleteTopicsResponse {
    DeleteTopicsResponse::default().with_responses(responses)
}

fn result(name: Option<WireTopicName>, id: TopicId) -> DeletableTopicResult {
    DeletableTopicResult::default().with_name(name).with_topic_id(id.0).with_error_message(None)
}

fn failed(name: Option<WireTopicName>, id: TopicId, error: &ApiError) -> DeletableTopicResult {
    let (code, message) = code_and_message(Some(error));
    result(name, id).with_error_code(code).with_error_message(message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::test_image::{image, topic_id};

    fn plan(wanted: &[(Option<&str>, u128)]) -> (Vec<TopicRef>, Vec<(i16, String)>) {
        let wanted =
            wanted.iter().map(|(name, id)| (name.map(wire_name), TopicId(uuid::Uuid::from_u128(*id))));
        let plan = Plan::of(&image(&[("a", 1), ("b", 1)], &[]), wanted.collect(), None);
        let refused = plan.answers.iter();
        let message = |a: &DeletableTopicResult| a.error_message.as_ref().map_or("", |m| m).to_owned();
        let refused = refused.map(|a| (a.error_code, message(a))).collect();
        (plan.to_delete, refused)
    }

    #[test]
    fn topics_are_named_once_and_in_one_way() {
        let [a, b] = [topic_id(0).as_u128(), topic_id(1).as_u128()];
        let by_id = |id| TopicRef::Id(TopicId(uuid::Uuid::from_u128(id)));
        assert_eq!(plan(&[(Some("a"), 0), (None, b)]), (vec![TopicRef::Name("a".into()), by_id(b)], vec![]));
        let refused = |wanted: &[(Option<&str>, u128)], message: &str| {
            assert_eq!(plan(wanted), (vec![], vec![(42, message.to_owned())]), "{wanted:?}");
        };
        refused(&[(Some("a"), 0), (Some("a"), 0)], "Duplicate topic name.");
        refused(&[(None, a), (None, a)], "Duplicate topic id.");
        refused(&[(None, 0)], "Neither topic name nor id were specified.");
        refused(&[(Some("a"), a)], "You may not specify both topic name and topic id.");
        let twice = "The provided topic name maps to an ID that was already supplied.";
        refused(&[(None, a), (Some("a"), 0)], twice);
    }

    #[test]
    fn topics_that_this_broker_has_not_heard_of_are_left_to_the_controller() {
        let unknown = TopicId(uuid::Uuid::from_u128(9));
        let topics = vec![TopicRef::Name("c".into()), TopicRef::Id(unknown)];
        assert_eq!(plan(&[(Some("c"), 0), (None, 9)]), (topics.clone(), vec![]));
        let [by_name, by_id] = [ErrorCode::UnknownTopicOrPartition, ErrorCode::UnknownTopicId]
            .map(ApiError::from)
            .map(|error| all_failed(topics.clone(), &error).into_iter().map(deleted).collect::<Vec<_>>());
        assert_eq!((by_name[0].name.clone(), by_name[0].error_code), (Some(wire_name("c")), 3));
        assert_eq!((by_id[1].topic_id, by_id[1].error_code), (unknown.0, 100));
    }

    #[test]
    fn what_is_passed_on_and_its_answer_come_over_the_wire_as_they_are() {
        use crate::controller::remote::topics::{DELETE_VERSION, delete_reply, delete_request};
        let [a, unknown] = [TopicId(topic_id(0)), TopicId(uuid::Uuid::from_u128(9))];
        let topics = vec![TopicRef::Name("b".into()), TopicRef::Id(unknown), TopicRef::Id(a)];
        let request = crate::api::test_wire::over_the_wire(DELETE_VERSION, &delete_request(&topics, 7));
        assert_eq!(request.timeout_ms, 7);
        let plan = Plan::of(&image(&[("a", 1), ("b", 1)], &[]), wanted(DELETE_VERSION, request), None);
        assert_eq!((&plan.to_delete, plan.answers.len()), (&topics, 0));
        let error = ApiError::new(ErrorCode::UnknownTopicId, "This server does not host this topic ID.");
        let done = [Ok(("b".into(), TopicId(topic_id(1)))), Err(error), Ok(("a".into(), a))];
        let outcomes: Vec<Outcome> = topics.clone().into_iter().zip(done).collect();
        let answers = outcomes.iter().cloned().map(deleted).collect();
        assert_eq!(delete_reply(&topics, answer(answers)), Reply::DeleteTopics(outcomes));
        let nothing = delete_reply(&topics[2..], DeleteTopicsResponse::default());
        let lost = Err(ErrorCode::UnknownServerError.into());
        assert_eq!(nothing, Reply::DeleteTopics(vec![(TopicRef::Id(a), lost)]));
    }
}
