//! A network namespace for each site, with a tun device that leads to the router.
//!
//! The namespaces have no names. The kernel removes each one, with its device, when its last process and file descriptor are gone.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::OpenOptionsExt;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{self, JoinHandle};

use rustix::thread::{LinkNameSpaceType, UnshareFlags, move_into_link_name_space, unshare_unsafe};

use super::link::LinkOptions;
use super::router::{self, MTU, RouterControl, RouterStats, SITES, host};
use crate::install::command;
use crate::process::quietly;

const DEVICE: &str = "wan";
/// The default maximum of 4 MiB would limit one connection on a long link.
const TCP_WMEM: &str = "4096 16384 33554432";

pub(super) struct Network {
    namespaces: Vec<File>,
    control: Arc<RouterControl>,
    router: Option<JoinHandle<io::Result<RouterStats>>>,
}

impl Network {
    pub(super) fn create(options: LinkOptions) -> io::Result<Network> {
        let sites = SITES.iter().map(|site| on_new_thread(|| create_site(*site)));
        let (namespaces, devices): (Vec<File>, Vec<File>) = sites.collect::<io::Result<_>>()?;
        let control = Arc::<RouterControl>::default();
        let shared = Arc::clone(&control);
        let router = thread::spawn(move || router::run(&devices, options, &shared));
        Ok(Network { namespaces, control, router: Some(router) })
    }

    /// Runs `work` in a site. The sockets, threads and processes that it creates belong to that site too.
    pub(super) fn in_site<T: Send>(
        &self,
        site: i32,
        work: impl FnOnce() -> io::Result<T> + Send,
    ) -> io::Result<T> {
        on_new_thread(|| {
            let namespace = self.namespaces[site as usize - 1].as_fd();
            move_into_link_name_space(namespace, Some(LinkNameSpaceType::Network))?;
            work()
        })
    }

    /// Drops every packet from and to site 1 from now on, including those in flight.
    pub(super) fn isolate_site_1(&self) {
        self.control.is_site_1_isolated.store(true, Ordering::Relaxed);
    }

    pub(super) fn stop(mut self) -> io::Result<RouterStats> {
        self.stop_router().map_err(|error| io::Error::other(format!("the router failed: {error}")))
    }

    fn stop_router(&mut self) -> io::Result<RouterStats> {
        self.control.must_stop.store(true, Ordering::Relaxed);
        let result = self.router.take().and_then(|router| router.join().ok());
        result.unwrap_or_else(|| Err(io::Error::other("its thread panicked")))
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        let _ = self.stop_router(); // The run has already failed, or `stop` has returned the result.
    }
}

/// A network namespace is a property of a thread, so a new thread leaves the caller's unchanged.
fn on_new_thread<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    thread::scope(|scope| scope.spawn(work).join().unwrap_or_else(|panic| resume_unwind(panic)))
}

/// Moves this thread into a new namespace, and returns the namespace and its tun device.
fn create_site(site: i32) -> io::Result<(File, File)> {
    let failed = |step: &str, error: io::Error| io::Error::other(format!("cannot {step}: {error}"));
    // SAFETY: only unsharing the file descriptor table is unsafe, and this call keeps it shared.
    unsafe { unshare_unsafe(UnshareFlags::NEWNET) }
        .map_err(|error| failed("create a network namespace, which needs CAP_SYS_ADMIN", error.into()))?;
    let device = open_tun().map_err(|error| failed("create a device with /dev/net/tun", error))?;
    for line in [
        "link set lo up".to_owned(),
        format!("address add {}/24 dev {DEVICE}", host(site)),
        format!("link set {DEVICE} mtu {MTU} txqueuelen 5000 up"),
    ] {
        quietly(command("ip", &line.split(' ').collect::<Vec<_>>()))
            .map_err(|error| failed("configure a device with iproute2", io::Error::other(error)))?;
    }
    std::fs::write("/proc/sys/net/ipv4/tcp_wmem", TCP_WMEM)
        .map_err(|error| failed("set net.ipv4.tcp_wmem", error))?;
    Ok((File::open("/proc/thread-self/ns/net")?, device))
}

fn open_tun() -> io::Result<File> {
    let device =
        File::options().read(true).write(true).custom_flags(libc::O_NONBLOCK).open("/dev/net/tun")?;
    // SAFETY: `ifreq` consists of integers and a raw pointer, for which zero is valid.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (to, byte) in request.ifr_name.iter_mut().zip(DEVICE.bytes()) {
        *to = byte as libc::c_char;
    }
    request.ifr_ifru.ifru_flags = (libc::IFF_TUN | libc::IFF_NO_PI) as libc::c_short;
    // SAFETY: TUNSETIFF reads and writes one `ifreq`, which outlives the call.
    match unsafe { libc::ioctl(device.as_raw_fd(), libc::TUNSETIFF, &raw mut request) } {
        0 => Ok(device),
        _ => Err(io::Error::last_os_error()),
    }
}
