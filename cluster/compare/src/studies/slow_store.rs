//! An S3 store on this machine: `rclone serve s3`, behind a relay that can delay each request. Both run at the lowest
//! priority.

use super::Study;
use crate::failure::{make_dir, Failure};
use crate::ground::{find_program, free_ports, local};
use crate::peers::until_ready;
use crate::servers::Servers;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

pub const BUCKET: &str = "bucket";
const DELAY: Duration = Duration::from_millis(30);
const KEY_ID: &str = "test-id";
const SECRET: &str = "test-secret";

pub struct SlowStore {
    relay: SocketAddr,
    is_delayed: Arc<AtomicBool>,
    _rclone: Servers,
}

impl SlowStore {
    /// Starts it without a delay. The relay's listener stays until this program exits.
    pub async fn start(study: &Study<'_>) -> Result<SlowStore, Failure> {
        let install = "run tests/outside/s3/install, and name it with --rclone";
        let program = find_program(study.options.programs.rclone.as_deref(), "rclone", install)?;
        let dir = study.ground.cluster("s3")?;
        make_dir(dir.join("data").join(BUCKET))?;
        let listener = TcpListener::bind(local(0)).map_err(Failure::io("listen for the relay"))?;
        let relay = listener.local_addr().map_err(Failure::io("read the relay's port"))?;
        let server = local(free_ports(1)?[0]);
        let mut command = Command::new("nice");
        command.arg("-n19").arg(program).args(["serve", "s3"]).arg(dir.join("data"));
        command.args(["--addr", &server.to_string(), "--auth-key", &format!("{KEY_ID},{SECRET}"), "--etag-hash", ""]);
        // With a buffer, it reads far beyond each range.
        command.args(["--buffer-size", "0"]);
        let mut rclone = Servers::default();
        rclone.start("rclone", dir.join("log"), command)?;
        let connect = || async { TcpStream::connect(server).map_err(Failure::io("connect to rclone")) };
        until_ready(&rclone, Duration::from_secs(60), connect).await?;
        let is_delayed = Arc::new(AtomicBool::new(false));
        let shared = is_delayed.clone();
        thread::spawn(move || accept(&listener, server, &shared));
        Ok(SlowStore { relay, is_delayed, _rclone: rclone })
    }

    /// The variables with which Balsa uses it.
    pub fn environment(&self) -> Vec<(&'static str, String)> {
        vec![
            ("AWS_ENDPOINT_URL_S3", format!("http://{}", self.relay)),
            ("AWS_ACCESS_KEY_ID", KEY_ID.to_string()),
            ("AWS_SECRET_ACCESS_KEY", SECRET.to_string()),
        ]
    }

    pub fn begin_delaying(&self) {
        self.is_delayed.store(true, Ordering::Relaxed);
    }
}

fn accept(listener: &TcpListener, server: SocketAddr, is_delayed: &Arc<AtomicBool>) -> io::Result<()> {
    // On Linux, this affects only this thread and those that it starts.
    rustix::process::nice(19)?;
    loop {
        let client = listener.accept()?.0;
        let server = TcpStream::connect(server)?;
        for (source, sink) in [(client.try_clone()?, server.try_clone()?), (server, client)] {
            let is_delayed = is_delayed.clone();
            thread::spawn(move || forward(source, sink, &is_delayed));
        }
    }
}

fn forward(mut source: TcpStream, mut sink: TcpStream, is_delayed: &AtomicBool) -> io::Result<()> {
    sink.set_nodelay(true)?;
    let mut buffer = vec![0; 1 << 20];
    while let Ok(bytes @ 1..) = source.read(&mut buffer) {
        let chunk = &buffer[..bytes];
        let is_request = ["GET /", "PUT /", "DELETE /"].iter().any(|start| chunk.starts_with(start.as_bytes()));
        if is_request && is_delayed.load(Ordering::Relaxed) {
            thread::sleep(DELAY);
        }
        sink.write_all(chunk)?;
    }
    sink.shutdown(Shutdown::Write)
}
