//! The cost of one decision among 100,000 ACLs. The budget is 2 µs, whatever the shape of the ACLs.
//!
//! The decisions visit all ACLs in random order, so most of them miss the CPU caches.

use std::net::{IpAddr, Ipv4Addr};

use criterion::{Criterion, criterion_group, criterion_main};
use ottla::metadata::{MetadataDelta, MetadataImage};
use ottla::schema::metadata::{AccessControlEntryRecord, MetadataRecord};
use ottla::security::authorizer::read_decisions;
use ottla::types::Rng;

const ACLS: u32 = 100_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Shape {
    Literal,
    Prefixed,
    PrincipalsOfOneTopic,
    RangesOfOnePrincipal,
}

/// An ACL that allows READ on a topic, and a client that it matches.
fn acl_and_client(shape: Shape, number: u32, rng: &mut Rng) -> (MetadataRecord, (String, IpAddr, String)) {
    let address = Ipv4Addr::from(0x0a00_0000 + 4 * number);
    let (topic, user) = match shape {
        Shape::Literal | Shape::Prefixed => (number, number % 1000),
        Shape::PrincipalsOfOneTopic => (0, number),
        Shape::RangesOfOnePrincipal => (0, 0),
    };
    let (name, principal) =
        (format!("team-{}.service-{topic}.", topic % 100), format!("User:application-{user}"));
    let topic = format!("{name}events");
    let acl = AccessControlEntryRecord {
        id: rng.uuid(),
        resource_type: 2,
        resource_name: if shape == Shape::Prefixed { name } else { topic.clone() },
        pattern_type: if shape == Shape::Prefixed { 4 } else { 3 },
        principal: principal.clone(),
        host: if shape == Shape::RangesOfOnePrincipal { format!("{address}/30") } else { "*".to_owned() },
        operation: 3,
        permission_type: 3,
    };
    (MetadataRecord::AccessControlEntry(acl), (principal, address.into(), topic))
}

fn benches(c: &mut Criterion) {
    let mut group = c.benchmark_group("acls");
    for shape in [Shape::Literal, Shape::Prefixed, Shape::PrincipalsOfOneTopic, Shape::RangesOfOnePrincipal] {
        let (mut image, mut clients, mut rng) = (MetadataImage::empty(), Vec::new(), Rng::new(1));
        for number in 0..ACLS {
            let (acl, client) = acl_and_client(shape, number, &mut rng);
            image.apply(&acl, &mut MetadataDelta::default()).expect("an ACL record always applies");
            clients.push(client);
        }
        clients.sort_by_cached_key(|_| rng.next_u64());
        // The clone stores the names in the order of their use, as a request has them at hand.
        let mut decide = read_decisions(&image, clients.clone());
        group.bench_function(format!("{shape:?}"), |b| b.iter(|| assert!(decide())));
    }
    group.finish();
}

criterion_group!(all, benches);
criterion_main!(all);
