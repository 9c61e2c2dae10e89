//! Clients that register, read and delete schemas through random brokers, and the checks of what they get.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::sleep;

use super::BACKOFF;
use crate::schema::messages::schema_registry::SchemaRegistryCallRequest;
use crate::sim::client::Client;
use crate::sim::model::Model;
use crate::sim::net::SimNet;
use crate::sim::node::{PORT, host_name};
use crate::types::{NodeId, Rng};

const THINK_MS_MAX: u64 = 300;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(6);
const VERSIONS: u64 = 3;

/// Sends a request such as `GET /subjects`, and returns the status and the body.
pub async fn rest_call(client: &mut Client, request: &str, body: &str) -> io::Result<(i16, Value)> {
    let (method, path) = request.split_once(' ').unwrap_or_default();
    let request =
        SchemaRegistryCallRequest { method: method.into(), path: path.into(), body: body.to_owned().into() };
    let response = client.call(0, &request).await?;
    Ok((response.status, serde_json::from_slice(&response.body)?))
}

/// The canonical text of a schema that is compatible with those of all other numbers.
pub fn schema_text(number: u64) -> String {
    format!(r#"{{"type":"record","name":"R","fields":[{{"name":"f{number}","type":"int","default":0}}]}}"#)
}

pub fn registration(number: u64) -> String {
    json!({ "schema": schema_text(number) }).to_string()
}

#[derive(Default)]
struct History {
    /// The schema number of every id that was ever returned.
    schemas: BTreeMap<u64, u64>,
    /// The id of each acknowledged subject and version that no client has tried to delete.
    kept: BTreeMap<(u64, u64), u64>,
    /// The subjects whose permanent deletion was acknowledged.
    purged: Vec<u64>,
}

pub(in crate::sim) struct SchemaClients {
    net: SimNet,
    brokers: Vec<NodeId>,
    model: Model,
    rng: RefCell<Rng>,
    last_subject: Cell<u64>,
    history: RefCell<History>,
}

impl SchemaClients {
    pub(in crate::sim) fn new(net: SimNet, brokers: Vec<NodeId>, model: Model, rng: Rng) -> SchemaClients {
        SchemaClients {
            net,
            brokers,
            model,
            rng: rng.into(),
            last_subject: 0.into(),
            history: RefCell::default(),
        }
    }

    /// One client. It returns only with a violation.
    pub(in crate::sim) async fn run(&self) -> Result<(), String> {
        loop {
            let Some(subject) = self.fill_subject(self.below(2)).await? else { continue };
            match self.below(3) {
                0 => self.delete_latest(subject).await?,
                1 => self.purge(subject).await?,
                _ => {}
            }
        }
    }

    /// Registers the versions of a new subject. With a `shift` of 1 they are the schemas of the previous subject, which another client
    /// may be registering or deleting. Returns the subject unless a failed request may still arrive and undo a deletion.
    pub(in crate::sim) async fn fill_subject(&self, shift: u64) -> Result<Option<u64>, String> {
        self.last_subject.update(|it| it + 1);
        let (subject, mut has_failed) = (self.last_subject.get(), false);
        for version in 1..=VERSIONS {
            sleep(Duration::from_millis(self.below(THINK_MS_MAX))).await;
            let number = (subject - shift) * VERSIONS + version;
            let id = loop {
                match self.send(&format!("POST /subjects/s{subject}/versions"), &registration(number)).await?
                {
                    Some(body) => break body["id"].as_u64().unwrap_or(0),
                    None => has_failed = true,
                }
            };
            let earlier = self.history.borrow_mut().schemas.insert(id, number);
            if let Some(other) = earlier.filter(|it| *it != number) {
                return Err(format!("id {id} names two schemas: {other} and {number}"));
            }
            self.history.borrow_mut().kept.insert((subject, version), id);
            self.check_version(self.any_broker(), subject, version).await?;
        }
        Ok((!has_failed).then_some(subject))
    }

    /// If a broker runs this twice, the version before the last is missing.
    async fn delete_latest(&self, subject: u64) -> Result<(), String> {
        self.history.borrow_mut().kept.remove(&(subject, VERSIONS));
        self.send(&format!("DELETE /subjects/s{subject}/versions/latest"), "").await?;
        self.check_version(self.any_broker(), subject, VERSIONS - 1).await.map(drop)
    }

    pub(in crate::sim) async fn purge(&self, subject: u64) -> Result<(), String> {
        self.history.borrow_mut().kept.retain(|key, _| key.0 != subject);
        for permanent in [false, true] {
            if self.send(&format!("DELETE /subjects/s{subject}?permanent={permanent}"), "").await?.is_none() {
                return Ok(());
            }
        }
        self.history.borrow_mut().purged.push(subject);
        Ok(())
    }

    /// Returns false if the broker is unavailable.
    async fn check_version(&self, broker: NodeId, subject: u64, version: u64) -> Result<bool, String> {
        let id = self.history.borrow().kept[&(subject, version)];
        let text = schema_text(self.history.borrow().schemas[&id]);
        for request in
            [format!("GET /schemas/ids/{id}"), format!("GET /subjects/s{subject}/versions/{version}")]
        {
            let Some(body) = self.expect(200, broker, &request, "").await? else { return Ok(false) };
            if body["schema"] != text {
                return Err(format!("id {id} names two schemas: {text}, and {body} on broker {broker}"));
            }
            if body.get("id").is_some_and(|it| *it != id) {
                return Err(format!("id {id} has changed on broker {broker}: {body}"));
            }
        }
        Ok(true)
    }

    /// Checks every acknowledged change on every broker of a healthy cluster.
    pub(in crate::sim) async fn check_all(&self) -> Result<(), String> {
        let (kept, purged) = (self.history.borrow().kept.clone(), self.history.borrow().purged.clone());
        for &broker in &self.brokers {
            // Only a broker that has caught up reports a miss.
            for subject in [0].iter().chain(&purged) {
                let request = format!("GET /subjects/s{subject}/versions?deleted=true");
                while self.expect(404, broker, &request, "").await?.is_none() {}
            }
            for &(subject, version) in kept.keys() {
                while !self.check_version(broker, subject, version).await? {}
            }
        }
        self.model.note(format!(
            "registry: {} versions are kept, and {} subjects purged",
            kept.len(),
            purged.len()
        ));
        Ok(())
    }

    pub(in crate::sim) async fn send(&self, request: &str, body: &str) -> Result<Option<Value>, String> {
        let broker = self.any_broker();
        let response = self.expect(200, broker, request, body).await?;
        response.iter().for_each(|body| self.model.note(format!("registry: {request} on {broker}: {body}")));
        Ok(response)
    }

    /// Returns `None` after a connection error or a server error. Any other status than `expected` is a violation.
    async fn expect(
        &self,
        expected: i16,
        broker: NodeId,
        request: &str,
        body: &str,
    ) -> Result<Option<Value>, String> {
        let call = Box::pin(async {
            let client = Client::connect_to(&self.net, &host_name(broker), PORT).await?;
            rest_call(&mut client.with_patience(REQUEST_TIMEOUT), request, body).await
        });
        let cause = match call.await {
            Ok((status, body)) if status == expected => return Ok(Some(body)),
            Ok((500.., body)) => body.to_string(),
            Ok((status, body)) => {
                return Err(format!("{request} on broker {broker} returns {status}: {body}"));
            }
            Err(error) => error.to_string(),
        };
        self.model.note(format!("registry: {request} on {broker} fails: {cause}"));
        sleep(BACKOFF).await;
        Ok(None)
    }

    fn any_broker(&self) -> NodeId {
        self.brokers[self.below(self.brokers.len() as u64) as usize]
    }

    fn below(&self, bound: u64) -> u64 {
        self.rng.borrow_mut().below(bound)
    }
}
