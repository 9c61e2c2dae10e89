//! Warns of what will become an outage.

mod placement;
pub(super) mod settings;

use futures_util::future::join;

pub use self::settings::overridden as overridden_settings;
use crate::admin::health::{Code, Conditions, NodeReport, SILENCED_WARNINGS, Silences};
use crate::api::{Broker, Services};
use crate::config::Layers;

/// Adds the warnings about this node.
pub(super) fn add_own(notices: &mut Conditions, broker: &Broker, services: &Services) {
    let layers = broker.layers.load();
    let disks = services.disk_space.warnings().into_iter().map(|it| (Code::DiskNearlyFull, it));
    let ignored =
        settings::ignored(&services.start_warnings, &layers).into_iter().map(|it| (Code::SettingIgnored, it));
    add_unless_silenced(notices, &layers, disks.chain(ignored));
}

/// The warnings about the whole cluster. Takes at most 2 s, besides a scan of the metadata.
pub async fn of_cluster(broker: &Broker) -> NodeReport {
    let (image, layers) = (broker.image(), broker.layers.load_full());
    let scan = broker.tasks.run_blocking(move || placement::check(&image, &layers));
    let (placement, differences) = join(scan, settings::differences(broker)).await;
    let differences = differences.into_iter().map(|it| (Code::SettingsDiffer, it));
    let mut report = only_silences(broker);
    add_unless_silenced(
        &mut report.notices,
        &broker.layers.load(),
        placement.into_iter().flatten().chain(differences),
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
    warnings: impl Iterator<Item = (Code, String)>,
) {
    let silences = Silences::new(silenced(layers));
    warnings
        .filter(|(code, item)| !silences.covers(*code, item))
        .for_each(|(code, item)| notices.add(code, &item));
}
