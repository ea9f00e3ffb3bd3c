//! `rclone serve s3` on loopback, behind a relay that delays or refuses chosen requests.

use crate::support::{free_address, in_repository, said, tools, wait_for, Scratch};
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Condvar, Mutex};
use std::{fs, thread};

pub const KEY_ID: &str = "test-id";
pub const SECRET: &str = "test-secret";

pub struct Process(pub Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[derive(Clone, Copy)]
pub enum Fault {
    Hold,
    Refuse(u16, &'static str),
}

#[derive(Default)]
struct Relay {
    /// For the next request whose first line contains both texts.
    fault: Option<([&'static str; 2], Fault)>,
    is_holding: bool,
    requests: Vec<String>,
}

pub struct Server {
    pub scratch: Scratch,
    pub endpoint: String,
    address: SocketAddr,
    process: Option<Process>,
    relay: Arc<(Mutex<Relay>, Condvar)>,
}

impl Server {
    /// It has one empty bucket, named `bucket`.
    pub fn new(options: &[&str]) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let (endpoint, address) = (format!("http://{}", listener.local_addr().expect("an address")), free_address());
        let mut server =
            Server { scratch: Scratch::new("s3"), endpoint, address, process: None, relay: Arc::default() };
        let shared = server.relay.clone();
        thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                let shared = shared.clone();
                thread::spawn(move || relay(client, address, &shared));
            }
        });
        fs::create_dir_all(server.file("")).expect("a bucket");
        server.start(options);
        server
    }

    /// The words before a program that give it this store, and no other environment.
    pub fn environment(&self) -> Vec<String> {
        let variables =
            format!("AWS_ENDPOINT_URL={} AWS_ACCESS_KEY_ID={KEY_ID} AWS_SECRET_ACCESS_KEY={SECRET}", self.endpoint);
        ["env", "-i"].into_iter().chain(variables.split(' ')).map(str::to_owned).collect()
    }

    /// The file in which an object is stored.
    pub fn file(&self, key: &str) -> PathBuf {
        self.scratch.0.join("buckets/bucket").join(key)
    }

    pub fn start(&mut self, options: &[&str]) {
        let folder = tools::folder("s3");
        let lock = tools::lock(&folder);
        let output = Command::new(in_repository("tests/outside/s3/install")).arg(&folder).output().expect("it starts");
        assert!(output.status.success(), "cannot install rclone: {}", said(&output));
        drop(lock);
        let mut command = Command::new(folder.join("bin/rclone"));
        command.env_clear().env("HOME", &self.scratch.0).current_dir(&self.scratch.0).stderr(Stdio::null());
        // Tests change its files directly. With no cache time at all, rclone spins and stops answering.
        command.args(["serve", "s3", "buckets", "--dir-cache-time", "5ms", "--addr", &self.address.to_string()]);
        command.args(["--auth-key", &format!("{KEY_ID},{SECRET}")]).args(options);
        self.process = Some(Process(command.spawn().expect("rclone starts")));
        wait_for("rclone to listen", || TcpStream::connect(self.address).ok());
    }

    pub fn kill(&mut self) {
        self.process = None;
    }

    pub fn on(&self, request: [&'static str; 2], fault: Fault) {
        self.relay.0.lock().unwrap().fault = Some((request, fault));
    }

    pub fn wait_until_holding(&self) {
        wait_for("the request to hold", || self.relay.0.lock().unwrap().is_holding.then_some(()));
    }

    pub fn release(&self) {
        self.relay.0.lock().unwrap().is_holding = false;
        self.relay.1.notify_all();
    }

    /// The first lines of the requests since the last call.
    pub fn take_requests(&self) -> Vec<String> {
        std::mem::take(&mut self.relay.0.lock().unwrap().requests)
    }
}

fn relay(mut client: TcpStream, server: SocketAddr, (state, released): &(Mutex<Relay>, Condvar)) -> io::Result<()> {
    let (mut server, mut buffer) = (TcpStream::connect(server)?, vec![0; 64 << 10]);
    client.set_nodelay(true).and(server.set_nodelay(true))?;
    let (mut from, mut to) = (server.try_clone()?, client.try_clone()?);
    thread::spawn(move || io::copy(&mut from, &mut to).and(to.shutdown(Shutdown::Both)));
    while let Ok(len @ 1..) = client.read(&mut buffer) {
        // Requests are not pipelined, so each begins with a new read.
        if let Some((line, _)) = String::from_utf8_lossy(&buffer[..len.min(512)]).split_once(" HTTP/1.1") {
            let mut state = state.lock().unwrap();
            state.requests.push(line.to_owned());
            match state.fault.take_if(|(texts, _)| texts.iter().all(|text| line.contains(text))) {
                Some((_, Fault::Hold)) => {
                    state.is_holding = true;
                    drop(released.wait_while(state, |state| state.is_holding));
                }
                Some((_, Fault::Refuse(status, code))) => {
                    let body = format!("<Error><Code>{code}</Code><Message>{SECRET}</Message></Error>");
                    write!(client, "HTTP/1.1 {status} No\r\nconnection: close\r\n\r\n{body}")?;
                    break;
                }
                None => {}
            }
        }
        server.write_all(&buffer[..len])?;
    }
    server.shutdown(Shutdown::Both)
}
