use super::*;
use crate::config::layers::Layers;
use crate::config::test_props::{one_node, props};

fn node() -> Layers {
    Layers::new(one_node(&[]))
}

fn refused(resource: Resource, pairs: &[(&str, &str)]) -> (ErrorCode, String) {
    let error = validate(&node(), resource, &Props::new(), &props(pairs)).expect_err("must be refused");
    (error.code(), error.to_string())
}

#[test]
fn topics_are_refused_with_invalid_config() {
    let (code, message) = refused(Resource::Topic, &[("nope", "1")]);
    assert_eq!((code, message.as_str()), (ErrorCode::InvalidConfig, "Unknown topic config name: nope"));
    assert_eq!(refused(Resource::Topic, &[("segment.bytes", "1")]).0, ErrorCode::InvalidConfig);
    let lag = [("min.compaction.lag.ms", "5"), ("max.compaction.lag.ms", "4")];
    assert!(
        refused(Resource::Topic, &lag).1.contains("min.compaction.lag.ms (5) > max.compaction.lag.ms (4)")
    );
    assert!(
        refused(Resource::Topic, &[("remote.storage.enable", "true")]).1.contains("disabled in the broker")
    );
    assert!(
        validate(&node(), Resource::Topic, &Props::new(), &props(&[("cleanup.policy", "compact")])).is_ok()
    );
}

/// Kafka 4 leaves them in the metadata log, where Kafka 3 has put them.
#[test]
fn keys_that_topics_had_in_an_older_kafka_do_not_keep_others_from_being_changed() {
    let current = props(&[("message.format.version", "2.8"), ("retention.ms", "1")]);
    let check = |next: &[(&str, &str)]| validate(&node(), Resource::Topic, &current, &props(next));
    assert_eq!(check(&[("message.format.version", "2.8"), ("retention.ms", "2")]), Ok(()));
    assert_eq!(check(&[("retention.ms", "1")]), Ok(()));
    for refused in [
        [("message.format.version", "3.0"), ("retention.ms", "1")],
        [("message.format.version", "2.8"), ("retention.ms", "x")],
        [("message.format.version", "2.8"), ("message.downconversion.enable", "true")],
    ] {
        assert_eq!(check(&refused).expect_err("must be refused").code(), ErrorCode::InvalidConfig);
    }
}

#[test]
fn the_balancers_settings_are_accepted_only_for_all_brokers() {
    let mode = [("cluster.balance.mode", "on")];
    assert!(refused(Resource::Broker, &mode).1.contains("only for all brokers"));
    assert!(validate(&node(), Resource::AllBrokers, &Props::new(), &props(&mode)).is_ok());
}

#[test]
fn brokers_are_refused_with_invalid_request() {
    let (code, message) = refused(Resource::Broker, &[("num.partitions", "3")]);
    assert_eq!(code, ErrorCode::InvalidRequest);
    assert_eq!(message, "Cannot update these configs dynamically: [num.partitions]");
    assert_eq!(refused(Resource::Broker, &[("log.segment.bytes", "x")]).0, ErrorCode::InvalidRequest);
    assert!(
        refused(Resource::AllBrokers, &[("ssl.keystore.location", "x")])
            .1
            .ends_with("using the listener prefix: [ssl.keystore.location]")
    );
    assert!(
        refused(Resource::AllBrokers, &[("listener.name.a.ssl.keystore.location", "x")])
            .1
            .contains("broker id must be specified")
    );
    assert_eq!(
        refused(Resource::Broker, &[("leader.replication.throttled.rate", "-1")]).0,
        ErrorCode::InvalidRequest
    );
    // A file may say so: a broker without clients.
    for key in ["max.connections", "listener.name.plaintext.max.connections"] {
        let (code, message) = refused(Resource::AllBrokers, &[(key, "0")]);
        assert_eq!(code, ErrorCode::InvalidRequest);
        assert!(message.ends_with("no client could connect to revert it"), "{message}");
    }
    // The combination counts too.
    assert!(
        refused(Resource::Broker, &[("log.cleaner.threads", "500")]).1.contains("1MB per cleaner thread")
    );
    let fine = props(&[("log.retention.ms", "1000"), ("some.plugin.key", "x")]);
    assert!(validate(&node(), Resource::AllBrokers, &Props::new(), &fine).is_ok());
    // What was there before and does not change is not refused again.
    let old = props(&[("num.partitions", "3")]);
    assert!(validate(&node(), Resource::Broker, &old, &old).is_ok());
}

/// A controller that is asked itself has nothing else to go by.
#[test]
fn what_no_broker_takes_is_refused_without_its_file() {
    let check = |key: &str, value: &str| {
        validate_broker_keys(Resource::AllBrokers, &Props::new(), &props(&[(key, value)]))
    };
    for (key, value) in [("log.retention.ms", "0"), ("log.roll.ms", "0"), ("log.roll.jitter.ms", "-1")] {
        let error = check(key, value).expect_err("must be refused");
        assert_eq!(error.code(), ErrorCode::InvalidRequest);
        assert!(error.to_string().starts_with(&format!("requirement failed: {key} must be")), "{error}");
    }
    assert_eq!(check("log.retention.ms", "-1"), Ok(()));
}

#[test]
fn what_is_set_for_all_brokers_goes_with_what_is_set_for_one() {
    let (threads, buffer) =
        (props(&[("log.cleaner.threads", "100")]), props(&[("log.cleaner.dedupe.buffer.size", "50000000")]));
    let check = |layers: &Layers, resource, next: &Props| validate(layers, resource, &Props::new(), next);
    for alone in [&threads, &buffer] {
        assert_eq!(check(&node(), Resource::AllBrokers, alone), Ok(()));
        assert_eq!(check(&node(), Resource::Broker, alone), Ok(()));
    }
    let with_threads = node().with_dynamic(threads.clone(), Props::new());
    assert!(check(&with_threads, Resource::Broker, &buffer).is_err(), "no MiB is left for a thread");
    let with_buffer = node().with_dynamic(Props::new(), buffer);
    assert!(check(&with_buffer, Resource::AllBrokers, &threads).is_err());
}

#[test]
fn groups_keep_to_their_brokers_bounds() {
    let (code, message) = refused(Resource::Group, &[("consumer.session.timeout.ms", "1")]);
    assert_eq!(code, ErrorCode::InvalidConfig);
    assert!(message.contains("greater than or equal to group.consumer.min.session.timeout.ms"), "{message}");
    assert!(
        refused(Resource::Group, &[("consumer.session.timeout.ms", "60001")])
            .1
            .contains("less than or equal")
    );
    let of_streams = [
        ("streams.num.standby.replicas", "3", "less than or equal to group.streams.max.standby.replicas"),
        ("streams.task.offset.interval.ms", "1", "or equal to group.streams.min.task.offset.interval.ms"),
        ("streams.rack.aware.assignment.tags", "zone, zone", "must not contain duplicate tag keys"),
        ("streams.assignor.name", "mine", "sticky"),
    ];
    for (key, value, why) in of_streams {
        let (_, message) = refused(Resource::Group, &[(key, value)]);
        assert!(message.contains(why), "{message}");
    }
    assert!(refused(Resource::Group, &[("nope", "1")]).1.starts_with("Unknown group config name"));
    let (code, message) = refused(Resource::ClientMetrics, &[("interval.ms", "99")]);
    assert_eq!(code, ErrorCode::InvalidRequest);
    assert!(message.contains("between 100 and 3600000"), "{message}");
    assert_eq!(refused(Resource::ClientMetrics, &[("nope", "1")]).0, ErrorCode::InvalidRequest);
    let (_, message) = refused(Resource::ClientMetrics, &[("match", "nope=x")]);
    assert_eq!(message, "Illegal client matching pattern: nope=x");
    let fine = props(&[("match", "client_id=a.*,client_source_port=9.*")]);
    assert!(validate(&node(), Resource::ClientMetrics, &Props::new(), &fine).is_ok());
}

#[test]
fn groups_hear_of_their_members_within_a_session() {
    for protocol in ["consumer", "share", "streams"] {
        let shortest = format!("group.{protocol}.min.session.timeout.ms");
        let node = Layers::new(one_node(&[(&*shortest, "1")]));
        let (session, heartbeat) =
            (format!("{protocol}.session.timeout.ms"), format!("{protocol}.heartbeat.interval.ms"));
        let check = |pairs: &[(&str, &str)]| validate(&node, Resource::Group, &Props::new(), &props(pairs));
        // The broker's interval is 5000.
        for pairs in [vec![(&*session, "5000")], vec![(&*session, "9000"), (&*heartbeat, "9000")]] {
            let error = check(&pairs).expect_err("a silent member would be gone at once");
            assert_eq!(error.code(), ErrorCode::InvalidConfig);
            assert_eq!(error.to_string(), format!("{session} must be greater than {heartbeat}"));
        }
        assert_eq!(check(&[(&*session, "5001")]), Ok(()));
    }
}

#[test]
fn lists_grow_and_shrink() {
    let ops = |op: Op| vec![("cleanup.policy".to_owned(), op)];
    let apply = |current: &Props, op: Op| apply(&node(), Resource::Topic, current, &ops(op));
    let appended = apply(&Props::new(), Op::Append("compact".into())).expect("a list");
    assert_eq!(appended, props(&[("cleanup.policy", "delete,compact")]));
    let again = apply(&appended, Op::Append("compact".into())).expect("a list");
    assert_eq!(again, appended);
    let fewer = apply(&appended, Op::Subtract("delete".into())).expect("a list");
    assert_eq!(fewer, props(&[("cleanup.policy", "compact")]));
    assert_eq!(apply(&fewer, Op::Delete), Ok(Props::new()));
    let more = apply(&fewer, Op::Append("a,b,a".into())).expect("a list");
    assert_eq!(more, props(&[("cleanup.policy", "compact,a,b")]));
    assert_eq!(apply(&more, Op::Subtract("b, compact,c".into())), Ok(props(&[("cleanup.policy", "a")])));
    for op in [Op::Append, Op::Subtract] {
        assert_eq!(apply(&fewer, op("a".repeat(TEXT_BYTES_MAX + 1))), Err(too_long()));
    }
}

/// Where each is compared with all before it this takes minutes, and the controller does nothing else meanwhile.
#[test]
fn hundreds_of_thousands_of_keys_are_told_apart_at_once() {
    let ops: Vec<(String, Op)> = (0..300_000).map(|i| (format!("{i:06}"), Op::Delete)).collect();
    assert_eq!(apply(&node(), Resource::Broker, &Props::new(), &ops), Ok(Props::new()));
}

#[test]
fn a_brokers_list_grows_from_the_default_wherever_that_is_worked_out() {
    let ops = [("log.cleanup.policy".to_owned(), Op::Append("compact".into()))];
    for layers in [node(), Layers::new(one_node(&[("log.cleanup.policy", "compact")]))] {
        let grown = apply(&layers, Resource::Broker, &Props::new(), &ops);
        assert_eq!(grown, Ok(props(&[("log.cleanup.policy", "delete,compact")])));
    }
}

#[test]
fn operations_that_make_no_sense_are_refused() {
    let op = ("segment.bytes".to_owned(), Op::Append("1".into()));
    let error =
        apply(&node(), Resource::Topic, &Props::new(), std::slice::from_ref(&op)).expect_err("no list");
    assert_eq!(error.code(), ErrorCode::InvalidConfig);
    assert_eq!(error.to_string(), "Can't APPEND to key segment.bytes because its type is not LIST.");
    let twice = [("retention.ms".to_owned(), Op::Delete), ("retention.ms".to_owned(), Op::Set("1".into()))];
    let error = apply(&node(), Resource::Topic, &Props::new(), &twice).expect_err("twice");
    assert_eq!(error.code(), ErrorCode::InvalidRequest);
}
