//! A Kafka broker that acknowledges every batch without looking at it. It serves ApiVersions, Metadata and Produce,
//! in one version each, and closes the connection on any other request.

use crate::failure::Failure;
use crate::kafka_wire::{put_string, Reader, METADATA, METADATA_VERSION, NULL, PRODUCE, PRODUCE_VERSION};
use bytes::BufMut;
use std::io::{BufReader, BufWriter, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;

const FETCH: i16 = 1;
const API_VERSIONS: i16 = 18;
const API_VERSIONS_VERSION: i16 = 3;
/// Key, lowest and highest version. librdkafka sends current batches only if it also sees Produce 3 and Fetch 4.
const ADVERTISED: [[i16; 3]; 4] = [
    [PRODUCE, 3, PRODUCE_VERSION],
    [FETCH, 4, 4],
    [METADATA, METADATA_VERSION, METADATA_VERSION],
    [API_VERSIONS, 0, API_VERSIONS_VERSION],
];
const REQUEST_BYTES_MAX: usize = 100 << 20;

/// What Metadata reports: every topic exists, and the brokers lead its partitions in turn.
#[derive(Clone, Debug)]
pub struct Cluster {
    pub brokers: Vec<SocketAddr>,
    pub partitions: u32,
}

/// Serves each connection on its own thread.
pub fn accept(listener: &TcpListener, cluster: &Cluster) {
    for socket in listener.incoming().flatten() {
        let cluster = cluster.clone();
        thread::spawn(move || {
            if let Err(failure) = serve(&socket, &cluster) {
                eprintln!("closing a connection: {}", failure.told());
            }
        });
    }
}

fn serve(socket: &TcpStream, cluster: &Cluster) -> Result<(), Failure> {
    let failed = |error| Failure::of("the socket", error);
    socket.set_nodelay(true).map_err(failed)?;
    let mut reader = BufReader::new(socket);
    let mut writer = BufWriter::new(socket);
    let mut request = Vec::new();
    loop {
        let mut length = [0; 4];
        match reader.read_exact(&mut length) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(()),
            result => result.map_err(failed)?,
        }
        let length = u32::from_be_bytes(length) as usize;
        if length > REQUEST_BYTES_MAX {
            return Err(Failure::Failed(format!("a request has {length} bytes; the limit is {REQUEST_BYTES_MAX}")));
        }
        request.resize(length, 0);
        reader.read_exact(&mut request).map_err(failed)?;
        let response = respond(Reader(&request), cluster)?;
        writer.write_all(&(response.len() as u32).to_be_bytes()).map_err(failed)?;
        writer.write_all(&response).map_err(failed)?;
        // Requests that arrived together are answered in one write.
        if reader.buffer().is_empty() {
            writer.flush().map_err(failed)?;
        }
    }
}

fn respond(mut request: Reader, cluster: &Cluster) -> Result<Vec<u8>, Failure> {
    let api = request.i16()?;
    let version = request.i16()?;
    let mut response = Vec::new();
    response.put_i32(request.i32()?); // correlation id
    request.string()?; // client id
    match (api, version) {
        (API_VERSIONS, API_VERSIONS_VERSION) => api_versions(&mut response),
        (METADATA, METADATA_VERSION) => metadata(request, cluster, &mut response)?,
        (PRODUCE, PRODUCE_VERSION) => produce(request, &mut response)?,
        _ => return Err(Failure::Failed(format!("version {version} of API {api} is not served"))),
    }
    Ok(response)
}

fn api_versions(out: &mut Vec<u8>) {
    out.put_i16(0); // error code
    out.put_u8(ADVERTISED.len() as u8 + 1); // a compact array
    for api in ADVERTISED {
        api.into_iter().for_each(|field| out.put_i16(field));
        out.put_u8(0); // tagged fields
    }
    out.put_i32(0); // throttle time
    out.put_u8(0); // tagged fields
}

fn metadata(mut request: Reader, cluster: &Cluster, out: &mut Vec<u8>) -> Result<(), Failure> {
    out.put_i32(0); // throttle time
    out.put_u32(cluster.brokers.len() as u32);
    for (id, address) in (1..).zip(&cluster.brokers) {
        out.put_i32(id);
        put_string(out, &address.ip().to_string());
        out.put_i32(address.port().into());
        out.put_i16(NULL); // rack
    }
    put_string(out, "instant"); // cluster id
    out.put_i32(1); // controller
    let topics = request.length()?;
    out.put_u32(topics as u32);
    for _ in 0..topics {
        out.put_i16(0); // error code
        put_string(out, request.string()?);
        out.put_u8(0); // is internal
        out.put_u32(cluster.partitions);
        for partition in 0..cluster.partitions {
            let leader = partition % cluster.brokers.len() as u32 + 1;
            out.put_i16(0); // error code
            out.put_u32(partition);
            out.put_u32(leader);
            for _list in ["replicas", "in-sync replicas"] {
                out.put_i32(1);
                out.put_u32(leader);
            }
        }
    }
    Ok(())
}

fn produce(mut request: Reader, out: &mut Vec<u8>) -> Result<(), Failure> {
    request.string()?; // transactional id
    request.take(2 + 4)?; // acks, timeout
    let topics = request.length()?;
    out.put_u32(topics as u32);
    for _ in 0..topics {
        put_string(out, request.string()?);
        let partitions = request.length()?;
        out.put_u32(partitions as u32);
        for _ in 0..partitions {
            out.put_i32(request.i32()?); // partition
            let batch_bytes = request.length()?;
            request.take(batch_bytes)?;
            out.put_i16(0); // error code
            out.put_i64(0); // base offset
            out.put_i64(-1); // append time
            out.put_i64(0); // log start offset
        }
    }
    out.put_i32(0); // throttle time
    Ok(())
}
