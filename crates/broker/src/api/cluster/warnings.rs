//! Warns of what will become an outage.

pub(super) mod clocks;
mod min_racks;
mod peers;
mod placement;
mod racks;
pub(super) mod settings;
mod witness;

use std::time::Duration;

use futures_util::future::join5;
use tokio::time::Instant;

pub use self::peers::has_credentials_for;
pub use self::settings::overridden as overridden_settings;
use crate::admin::health::{Code, Conditions, NodeReport, SILENCED_WARNINGS, Silences, Subject};
use crate::api::{Broker, Services};
use crate::config::Layers;

/// How long other nodes may take to respond.
const TIMEOUT: Duration = Duration::from_secs(2);

/// A warning's subject and its text.
type Warning = (Subject, String);

/// Adds the warnings about this node.
pub(super) fn add_own(notices: &mut Conditions, broker: &Broker, services: &Services) {
    let layers = broker.layers.load();
    let disks = services.disk_space.warnings().into_iter().map(|it| (Code::DiskNearlyFull, it));
    let ignored = settings::ignored(&layers).into_iter().map(|it| (Code::SettingIgnored, it));
    add_unless_silenced(notices, &layers, disks.chain(ignored));
}

/// The warnings about the whole cluster. Takes at most 2 s, besides a scan of the metadata.
pub async fn of_cluster(broker: &Broker) -> NodeReport {
    let (image, layers) = (broker.image(), broker.layers.load_full());
    let scan = broker.tasks.run_blocking(move || {
        [placement::check, min_racks::check, racks::check].map(|check| check(&image, &layers)).concat()
    });
    let (began, others) = (Instant::now(), peers::other_brokers(broker));
    let deadline = began + TIMEOUT;
    let (placement, reports, active_controller, controller_clocks, witness) = join5(
        scan,
        peers::reports(broker, &others, deadline),
        Box::pin(settings::of_controller(broker, deadline)),
        Box::pin(clocks::of_controllers(broker, &others, began, deadline)),
        Box::pin(witness::check(broker, TIMEOUT)),
    )
    .await;
    let skews = clocks::skews(broker, began, &reports, controller_clocks);
    let skews = skews.into_iter().map(|it| (Code::ClockSkew, (Subject::default(), it)));
    let differences = settings::differences(broker, reports, active_controller);
    let differences = differences.into_iter().map(|it| (Code::SettingsDiffer, it));
    let mut report = only_silences(broker);
    add_unless_silenced(
        &mut report.notices,
        &broker.layers.load(),
        placement.into_iter().flatten().chain(differences).chain(skews).chain(witness),
    );
    report
}

pub fn only_silences(broker: &Broker) -> NodeReport {
    NodeReport { silenced: silenced(&broker.layers.load()).to_owned(), ..NodeReport::default() }
}

fn silenced(layers: &Layers) -> &str {
    layers.lookup(SILENCED_WARNINGS).map_or("", |(list, _)| list)
}

/// A report lists only the first items of a code, and silenced ones must neither take their places nor count as omitted.
fn add_unless_silenced(
    notices: &mut Conditions,
    layers: &Layers,
    warnings: impl Iterator<Item = (Code, Warning)>,
) {
    let silences = Silences::new(silenced(layers));
    warnings
        .filter(|(code, (subject, text))| !silences.covers(*code, subject, text))
        .for_each(|(code, (subject, text))| notices.add_about(code, subject, &text));
}
