//! The table in `docs/reference/apis.md` is what the registry serves. `UPDATE_EXPECT=1` rewrites it.

use std::fmt::Write as _;
use std::path::Path;

use ottla::api::registry::APIS;
use ottla::schema::layout::Versions;
use ottla::wire::versions;

const BEGIN: &str = "<!-- api-table -->\n";
const END: &str = "<!-- /api-table -->";

fn range(versions: Versions) -> String {
    let (min, max) = (versions.min, versions.max);
    if min == max { min.to_string() } else { format!("{min}-{max}") }
}

fn table() -> String {
    let mut table = "| Key | API | Versions |\n|---:|---|---|\n".to_owned();
    for entry in APIS {
        let kafka = versions::api(entry.key).expect("what is served is an API of Kafka's");
        let served = Versions::new(*entry.versions.start(), *entry.versions.end());
        let (served, valid) = (range(served), range(kafka.versions));
        let difference = if served == valid { String::new() } else { format!(" (Kafka 4.4: {valid})") };
        writeln!(table, "| {} | {} | {served}{difference} |", entry.key, kafka.name)
            .expect("a string takes it");
    }
    table
}

#[test]
fn the_api_page_lists_what_is_served() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference/apis.md");
    let page = std::fs::read_to_string(&path).expect("the page is there");
    let (before, rest) = page.split_once(BEGIN).expect("the page has the table's first marker");
    let (found, after) = rest.split_once(END).expect("the page has the table's last marker");
    let table = table();
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        std::fs::write(&path, format!("{before}{BEGIN}{table}{END}{after}")).expect("the page is written");
    } else {
        assert!(found == table, "docs/reference/apis.md is stale: `cargo dev regen api_page` rewrites it");
    }
}

#[test]
fn only_what_kafka_knows_is_served() {
    for entry in APIS {
        let kafka = versions::api(entry.key).expect("what is served is an API of Kafka's");
        let all = entry.versions.clone().all(|version| kafka.supports(version));
        assert!(all, "{} is served in versions that Kafka does not have: {:?}", kafka.name, entry.versions);
    }
}
