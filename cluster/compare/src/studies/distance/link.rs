//! A private network in which each node has a near address and a far one. Packets to a far address are delayed.

use crate::child::printed;
use crate::failure::Failure;
use crate::peers::{FAR, NEAR, NODES};
use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{sync_channel, Receiver, SyncSender};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

const DEVICE: &str = "far";
/// Large packets keep the cost of the delay small beside that of the servers.
const PACKET_BYTES: usize = 65_000;
/// The size of the device's queue and of ours. If both are full, the kernel drops packets.
const QUEUE_PACKETS: usize = 10_000;
/// The positions in an IPv4 header of the third byte of each address, which tells near from far.
const SOURCE_NETWORK: usize = 14;
const DESTINATION_NETWORK: usize = 18;

/// A packet, and when it arrives.
type Delayed = (Instant, Vec<u8>);

/// The network lasts until this program exits.
pub struct Link {
    round_trip_ms: Arc<AtomicU64>,
}

impl Link {
    /// Moves this thread into a new network namespace, and with it all threads and processes that it starts later.
    ///
    /// # Errors
    /// `Io` without root or iproute2.
    pub fn open() -> Result<Link, Failure> {
        // SAFETY: this flag affects neither memory nor file descriptors.
        checked(unsafe { libc::unshare(libc::CLONE_NEWNET) })
            .map_err(Failure::io("create a private network, which needs root"))?;
        let device = Arc::new(create_device().map_err(Failure::io("create a TUN device"))?);
        ip("link set lo up")?;
        ip(&format!("link set {DEVICE} mtu {PACKET_BYTES} txqueuelen {QUEUE_PACKETS} up"))?;
        (1..=NODES).try_for_each(|node| ip(&format!("address add {NEAR}{node} dev {DEVICE}")))?;
        ip(&format!("route add {FAR}0/24 dev {DEVICE} congctl cubic"))?;
        let link = Link { round_trip_ms: Arc::default() };
        let (sender, receiver) = sync_channel(QUEUE_PACKETS);
        let round_trip_ms = link.round_trip_ms.clone();
        let writer = device.clone();
        thread::spawn(move || delay(&device, &round_trip_ms, &sender));
        thread::spawn(move || deliver(&writer, receiver));
        Ok(link)
    }

    pub(super) fn set_round_trip_ms(&self, round_trip_ms: u64) {
        self.round_trip_ms.store(round_trip_ms, Ordering::Relaxed);
    }
}

/// The MB/s of one TCP connection to a far address, after a second to reach its speed.
pub(super) fn tcp_rate(length: Duration) -> io::Result<f64> {
    let listener = TcpListener::bind(format!("{NEAR}1:0"))?;
    let mut sender = TcpStream::connect(format!("{FAR}1:{}", listener.local_addr()?.port()))?;
    let mut buffer = vec![0; 1 << 20];
    let zeros = buffer.clone();
    thread::spawn(move || while sender.write_all(&zeros).is_ok() {});
    let mut receiver = listener.accept()?.0;
    let from = Instant::now() + Duration::from_secs(1);
    let mut received = 0;
    while Instant::now() < from + length {
        let bytes = receiver.read(&mut buffer)?;
        received += if Instant::now() > from { bytes } else { 0 };
    }
    Ok(received as f64 / 1e6 / length.as_secs_f64())
}

fn create_device() -> io::Result<File> {
    let device = File::options().read(true).write(true).open("/dev/net/tun")?;
    // SAFETY: zeros are a valid `ifreq`.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    request.ifr_name.iter_mut().zip(DEVICE.bytes()).for_each(|(to, from)| *to = from as libc::c_char);
    request.ifr_ifru.ifru_flags = (libc::IFF_TUN | libc::IFF_NO_PI) as libc::c_short;
    // SAFETY: TUNSETIFF takes a pointer to an `ifreq`, which outlives the call.
    checked(unsafe { libc::ioctl(device.as_raw_fd(), libc::TUNSETIFF, &raw mut request) })?;
    Ok(device)
}

fn checked(result: libc::c_int) -> io::Result<()> {
    (result >= 0).then_some(()).ok_or_else(io::Error::last_os_error)
}

fn ip(line: &str) -> Result<(), Failure> {
    printed("ip", Command::new("ip").args(line.split(' ')).output()).map(|_| ())
}

/// Turns each packet into one from the sender's far address to the receiver's near one. Its checksums stay valid.
fn delay(mut device: &File, round_trip_ms: &AtomicU64, queue: &SyncSender<Delayed>) -> io::Result<()> {
    let mut buffer = vec![0; PACKET_BYTES];
    loop {
        let bytes = device.read(&mut buffer)?;
        if buffer[0] >> 4 == 4 {
            buffer.swap(SOURCE_NETWORK, DESTINATION_NETWORK);
            let due = Instant::now() + Duration::from_millis(round_trip_ms.load(Ordering::Relaxed)) / 2;
            queue.send((due, buffer[..bytes].to_vec())).map_err(io::Error::other)?;
        }
    }
}

fn deliver(mut device: &File, queue: Receiver<Delayed>) -> io::Result<()> {
    for (due, packet) in queue {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        device.write_all(&packet)?;
    }
    Ok(())
}
