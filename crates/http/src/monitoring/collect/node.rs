//! The series of the process, its disks, its certificates and its findings.

use std::fmt;

use crate::admin::health::Code;
use crate::env::process::ProcessUsage;
use crate::monitoring::catalog as metric;
use crate::monitoring::exposition::Exposition;
use crate::monitoring::exposition::Label::{Foreign, Text};
use crate::monitoring::snapshot::Snapshot;

pub(super) fn write(snapshot: &Snapshot, out: &mut Exposition<'_>) -> fmt::Result {
    out.family(metric::BUILD_INFO)?.sample(&[Text(env!("CARGO_PKG_VERSION"))], 1)?;
    let usage = ProcessUsage::measure();
    if let Some(time) = usage.cpu_time {
        out.single(metric::PROCESS_CPU, time.as_secs_f64())?;
    }
    for (metric, value) in [
        (metric::PROCESS_MEMORY, usage.resident_bytes),
        (metric::PROCESS_FILES, usage.open_files),
        (metric::PROCESS_FILES_MAX, usage.open_files_max),
        (metric::DISK_READ, usage.disk_read_bytes),
        (metric::DISK_WRITE, usage.disk_written_bytes),
    ] {
        value.map_or(Ok(()), |value| out.single(metric, value))?;
    }

    let spaces = snapshot.monitor.services.disk_space.current();
    let mut free = out.family(metric::DISK_FREE)?;
    spaces.iter().try_for_each(|(dir, space)| free.sample(&[Text(dir)], space.free_bytes))?;
    let mut size = out.family(metric::DISK_SIZE)?;
    spaces.iter().try_for_each(|(dir, space)| size.sample(&[Text(dir)], space.total_bytes))?;

    if let Some(found) = snapshot.monitor.findings.current() {
        let mut family = out.family(metric::HEALTH_FINDINGS)?;
        for code in Code::ALL {
            let info = code.info();
            let labels = [Text(info.name), Text(info.severity.name()), Text(info.runbook)];
            family.sample(&labels, found.contains(code))?;
        }
    }

    let mut expiry = out.family(metric::CERTIFICATE_EXPIRY)?;
    for (name, listener) in &snapshot.monitor.security.listeners {
        for (subject, seconds) in listener.tls.iter().flat_map(|tls| tls.certificate_expiries()) {
            expiry.sample(&[Text(name), Foreign(&subject)], seconds)?;
        }
    }
    Ok(())
}
