//! Uploads to a scripted store on loopback. `tests/outside/s3` takes whole backups to a real one.

use super::*;
use std::collections::VecDeque;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

const GONE: &str = "<Error><Code>NoSuchUpload</Code></Error>";
const COMPLETED: (u16, &str) = (200, "<R><ETag>1</ETag></R>");
const BYTES: u64 = 4;

#[derive(Default)]
struct Store {
    /// The head of each request, in lower case.
    requests: Vec<String>,
    /// The status and body for each CompleteMultipartUpload.
    completions: VecDeque<(u16, &'static str)>,
    /// The size with which `dir/1.seg` is listed.
    listed_bytes: Option<u64>,
    is_versioned: bool,
}

impl Store {
    fn respond(&mut self, head: String) -> String {
        let listed = self.listed_bytes.map(|bytes| {
            let time = "<LastModified>2026-01-01T00:00:00Z</LastModified>";
            format!("<Contents><Key>dir/1.seg</Key><Size>{bytes}</Size>{time}</Contents>")
        });
        let listing = format!("<ListBucketResult>{}</ListBucketResult>", listed.unwrap_or_default());
        let (status, body) = match head.split(' ').next() {
            Some("get") if head.contains("prefix=dir%2f") => (200, listing.as_str()),
            Some("post") if head.contains("?uploads") => (200, "<R><UploadId>1</UploadId></R>"),
            Some("post") => self.completions.pop_front().unwrap_or(COMPLETED),
            Some("put" | "delete") => (200, ""),
            _ => (400, "<Error><Code>Unexpected</Code></Error>"),
        };
        self.requests.push(head);
        let marker = if self.is_versioned { "x-amz-delete-marker: true\r\n" } else { "" };
        format!("HTTP/1.1 {status} -\r\netag: 1\r\n{marker}content-length: {}\r\n\r\n{body}", body.len())
    }
}

async fn serve(stream: TcpStream, store: Arc<Mutex<Store>>) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if stream.read_line(&mut head).await? == 0 {
                return Ok(());
            }
        }
        head.make_ascii_lowercase();
        let len = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        stream.read_exact(&mut vec![0; len.unwrap_or(0)]).await?;
        let response = locked(&store).respond(head);
        stream.write_all(response.as_bytes()).await?;
    }
}

async fn bucket_in(store: Store, options: &[(&str, &str)]) -> (Bucket, Arc<Mutex<Store>>) {
    let (listener, store) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Arc::new(Mutex::new(store)));
    let (endpoint, shared) = (format!("http://{}", listener.local_addr().unwrap()), store.clone());
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream, shared.clone()));
        }
    });
    let keys = [("AWS_ENDPOINT_URL", &*endpoint), ("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret")];
    let env = |name: &str| keys.iter().chain(options).find(|it| it.0 == name).map(|it| it.1.to_owned());
    (Bucket::new(Settings::new("bucket", false, env).unwrap(), |_| {}).unwrap(), store)
}

async fn upload_in_parts(bucket: &Bucket) -> io::Result<()> {
    use object_store::multipart::MultipartStore;
    let key = Key::from("dir/1.seg");
    let id = bucket.begin_upload(&key).await?;
    let part = bucket.retried(|| bucket.store.put_part(&key, &id, 0, "data".into())).await?;
    bucket.complete_upload(&key, &id, &[part], BYTES).await
}

/// The kinds of uploads that have a header.
async fn requests_with(header: &str, options: &[(&str, &str)]) -> Vec<&'static str> {
    let (bucket, store) = bucket_in(Store::default(), options).await;
    for key in ["locks/1.lock", "dir/1.list", "dir/2.seg"] {
        bucket.put(&key.into(), "data".into()).await.unwrap();
    }
    upload_in_parts(&bucket).await.unwrap();
    let requests = std::mem::take(&mut locked(&store).requests);
    let kinds = ["lock", "manifest", "segment", "begin", "part", "complete"].into_iter().zip(requests);
    kinds.filter(|(_, head)| head.contains(&format!("\n{header}"))).map(|(kind, _)| kind).collect()
}

#[tokio::test]
async fn uploads_have_checksums_unless_they_are_wanted_only_when_required() {
    let all = ["lock", "manifest", "segment", "begin", "part"];
    for (value, expected) in [("", &all[..]), ("when_supported", &all), ("WHEN_REQUIRED", &[])] {
        assert_eq!(requests_with("x-amz-checksum-", &[("AWS_REQUEST_CHECKSUM_CALCULATION", value)]).await, expected);
    }
}

#[tokio::test]
async fn every_object_is_encrypted_and_only_segments_get_the_storage_class() {
    let (encryption, objects) = ("x-amz-server-side-encryption", ["lock", "manifest", "segment", "begin"]);
    assert_eq!(requests_with(encryption, &[]).await, [""; 0]);
    assert_eq!(requests_with(&format!("{encryption}: aes256"), &[("BALSA_S3_ENCRYPTION", "AES256")]).await, objects);
    for kind in ["aws:kms", "aws:kms:dsse"] {
        let options = [("BALSA_S3_ENCRYPTION", kind), ("BALSA_S3_KMS_KEY_ID", "alias/b")];
        for header in [format!("{encryption}: {kind}\r"), format!("{encryption}-aws-kms-key-id: alias/b")] {
            assert_eq!(requests_with(&header, &options).await, objects, "{header}");
        }
    }
    let class = [("BALSA_S3_STORAGE_CLASS", "STANDARD_IA")];
    assert_eq!(requests_with("x-amz-storage-class: standard_ia", &class).await, ["segment", "begin"]);
}

#[tokio::test]
async fn a_repeated_completion_of_an_unknown_upload_succeeds_only_if_the_whole_object_is_there() {
    let (lost, failed_late) = ((504, ""), (200, "<Error><Code>InternalError</Code></Error>"));
    for (completions, listed_bytes, succeeds) in [
        (vec![lost, (404, GONE)], Some(BYTES), true),
        (vec![failed_late, (200, GONE)], Some(BYTES), true),
        (vec![lost, (404, GONE)], Some(BYTES - 1), false),
        (vec![lost, (404, GONE)], None, false),
        (vec![(404, GONE)], Some(BYTES), false),
    ] {
        let store = Store { completions: completions.clone().into(), listed_bytes, ..Store::default() };
        let (bucket, _) = bucket_in(store, &[]).await;
        let uploaded = upload_in_parts(&bucket).await;
        assert_eq!([uploaded.is_ok(), bucket.check().is_ok()], [succeeds; 2], "{completions:?} {listed_bytes:?}");
        assert!(uploaded.err().is_none_or(|error| error.to_string().contains("NoSuchUpload")));
    }
}

#[tokio::test]
async fn a_deletion_shows_whether_the_bucket_is_versioned() {
    for is_versioned in [false, true] {
        let (bucket, _) = bucket_in(Store { is_versioned, ..Store::default() }, &[]).await;
        bucket.delete(&"locks/1.intent".into()).await.unwrap();
        assert_eq!(bucket.transport.has_seen_delete_marker(), is_versioned);
    }
}

#[tokio::test]
async fn an_acknowledged_object_that_is_short_or_missing_is_an_error_and_is_deleted() {
    for (listed_bytes, is_whole) in [(Some(BYTES), true), (Some(BYTES - 1), false), (None, false)] {
        let (bucket, store) = bucket_in(Store { listed_bytes, ..Store::default() }, &[]).await;
        assert_eq!(bucket.confirm(&"dir/1.seg".into(), BYTES).await.is_ok(), is_whole);
        assert_eq!(locked(&store).requests.iter().any(|head| head.starts_with("delete")), !is_whole);
    }
}
