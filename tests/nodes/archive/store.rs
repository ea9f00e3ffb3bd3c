//! As much of S3 as the archive uses, in memory.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;

/// Few, so that listings are continued.
const LISTED_AT_ONCE: usize = 50;

type Objects = BTreeMap<String, Vec<u8>>;

#[derive(Clone)]
pub struct Store {
    port: u16,
    objects: Arc<Mutex<Objects>>,
}

impl Store {
    pub fn start() -> Store {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let store = Store { port: listener.local_addr().unwrap().port(), objects: Arc::default() };
        let shared = store.clone();
        thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                let store = shared.clone();
                thread::spawn(move || store.serve(client));
            }
        });
        store
    }

    /// The words before a program that give it this store, and no other environment.
    pub fn environment(&self) -> Vec<String> {
        let endpoint = format!("AWS_ENDPOINT_URL=http://127.0.0.1:{}", self.port);
        ["/usr/bin/env", "-i", &endpoint, "AWS_ACCESS_KEY_ID=id", "AWS_SECRET_ACCESS_KEY=key"].map(String::from).into()
    }

    pub fn objects(&self) -> MutexGuard<'_, Objects> {
        self.objects.lock().unwrap()
    }

    pub fn keys(&self, part: &str) -> Vec<String> {
        self.objects().keys().filter(|key| key.contains(part)).cloned().collect()
    }

    fn serve(&self, mut client: TcpStream) -> io::Result<()> {
        let mut reader = BufReader::new(client.try_clone()?);
        loop {
            let head = Vec::from_iter(reader.by_ref().lines().map_while(Result::ok).take_while(|it| !it.is_empty()));
            let Some(line) = head.first() else { return Ok(()) };
            let header = |name: &str| head.iter().find_map(|it| it.strip_prefix(name));
            let mut body = vec![0; header("content-length: ").map_or(0, |it| it.parse().unwrap())];
            reader.read_exact(&mut body)?;
            let (status, body) = self.respond(line, header("range: bytes="), body);
            let tags = "etag: 1\r\nlast-modified: Fri, 01 Jan 2021 00:00:00 GMT";
            let head = format!("HTTP/1.1 {status}\r\n{tags}\r\ncontent-length: {}\r\n\r\n", body.len());
            client.write_all(&[head.into_bytes(), body].concat())?;
        }
    }

    fn respond(&self, line: &str, range: Option<&str>, body: Vec<u8>) -> (String, Vec<u8>) {
        let (url, mut objects) = (line.split(' ').nth(1).unwrap().replace("%2F", "/"), self.objects());
        let key = url.trim_start_matches("/bucket/");
        match (&line[..3], range.and_then(|it| it.split_once('-')), objects.get(key)) {
            ("PUT", ..) => drop(objects.insert(key.to_owned(), body)),
            ("DEL", ..) => drop(objects.remove(key)),
            (_, None, _) => return ("200 OK".into(), listing(&objects, &url).into()),
            (_, _, None) => return ("404 No".into(), "<Error><Code>NoSuchKey</Code></Error>".into()),
            (_, Some((first, last)), Some(data)) => {
                let [first, last] = [first, last].map(|it| it.parse::<usize>().unwrap().min(data.len() - 1));
                return (
                    format!("206 OK\r\ncontent-range: bytes {first}-{last}/{}", data.len()),
                    data[first..=last].into(),
                );
            }
        }
        ("200 OK".into(), Vec::new())
    }
}

fn listing(objects: &Objects, url: &str) -> String {
    let parameter = |name: &str| url.split(['?', '&']).find_map(|it| it.strip_prefix(name)).unwrap_or_default();
    let is_wanted = |key: &str| key.starts_with(parameter("prefix=")) && key > parameter("continuation-token=");
    let mut text = String::new();
    for (count, (key, data)) in (1..=LISTED_AT_ONCE).zip(objects.iter().filter(|(key, _)| is_wanted(key))) {
        let time = "<LastModified>2021-01-01T00:00:00Z</LastModified>";
        text += &format!("<Contents><Key>{key}</Key><Size>{}</Size>{time}</Contents>", data.len());
        if count == LISTED_AT_ONCE {
            text += &format!("<NextContinuationToken>{key}</NextContinuationToken>");
        }
    }
    format!("<ListBucketResult>{text}</ListBucketResult>")
}
