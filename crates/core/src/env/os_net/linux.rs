//! Socket calls that only Linux has: `sendfile`, corking and the choice of congestion control.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::os::fd::BorrowedFd;

use rustix::net::sockopt::{set_tcp_congestion, set_tcp_cork, tcp_congestion};
use rustix::net::{SendAncillaryBuffer, SendFlags};
use tokio::io::Interest;
use tokio::net::{TcpSocket, TcpStream};

/// The congestion control for loopback connections.
pub(super) const UNPACED: &str = "reno";

/// Makes accepted connections start without pacing, and returns the system's default congestion control.
///
/// BBR, the default on some systems, paces loopback connections too: hot fetches wait for its timers, reach two thirds of
/// the throughput and use half as much CPU time again. A connection that starts with BBR stays paced, so the choice cannot
/// wait until it is accepted. Reno is always available and allowed; a failure affects only speed.
pub(super) fn begin_unpaced(socket: &TcpSocket) -> io::Result<String> {
    let usual = tcp_congestion(socket)?;
    set_tcp_congestion(socket, UNPACED)?;
    Ok(usual)
}

/// Gives a connection from another machine the system's default congestion control back.
pub(super) fn restore_pacing(stream: &TcpStream, peer: SocketAddr, usual: &str) {
    if !peer.ip().to_canonical().is_loopback()
        && let Err(e) = set_tcp_congestion(stream, usual)
    {
        tracing::debug!("Cannot change the congestion control from {UNPACED} for {peer}: {e}");
    }
}

/// Restarts BBR, which keeps its congestion window.
///
/// Every 10 s, BBR limits a connection to four packets in flight for at least 200 ms, to measure the round trip without its own queue. On a
/// long link that delays 3% of all records by up to a round trip. A restart begins the 10 s again. Other algorithms do not drain.
pub(super) fn postpone_drain(stream: &TcpStream) -> io::Result<()> {
    let algorithm = tcp_congestion(stream)?;
    if algorithm.starts_with("bbr") {
        // Setting the current algorithm again does nothing. Every process may set the system's default.
        set_tcp_congestion(stream, UNPACED)?;
        set_tcp_congestion(stream, &algorithm)?;
    }
    Ok(())
}

pub(super) fn try_write(stream: &TcpStream, parts: &[IoSlice<'_>], more_follows: bool) -> io::Result<usize> {
    let mut flags = SendFlags::NOSIGNAL;
    flags.set(SendFlags::MORE, more_follows);
    stream.try_io(Interest::WRITABLE, || {
        // Most responses are in one piece, and `send` is cheaper than `sendmsg`.
        if let [only] = parts {
            return Ok(rustix::net::send(stream, only, flags)?);
        }
        let mut ancillary = SendAncillaryBuffer::default();
        Ok(rustix::net::sendmsg(stream, parts, &mut ancillary, flags)?)
    })
}

pub(super) fn try_send_file(
    stream: &TcpStream,
    file: BorrowedFd<'_>,
    mut offset: u64,
    len: usize,
) -> io::Result<usize> {
    stream.try_io(Interest::WRITABLE, || Ok(rustix::fs::sendfile(stream, file, Some(&mut offset), len)?))
}

pub(super) fn cork(stream: &TcpStream, is_corked: bool) {
    // A failure only results in more packets.
    let _ = set_tcp_cork(stream, is_corked);
}
