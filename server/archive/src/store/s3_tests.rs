//! Tests an archive in S3: a real server over HTTP, which checks signatures.

use std::sync::Arc;
use std::time::Duration;

use waltz_core::id::{CreationId, Mark, TransactionId};
use waltz_core::log::lineage::Lineage;
use waltz_s3_server::{Quirks, S3Server};

use crate::error::ArchiveError;
use crate::read::reader::ArchiveReader;
use crate::statistics::ArchiveStatistics;
use crate::store::Archive;
use crate::store::objects::ObjectSource;
use crate::testing::{LOG, plain, record, test_object};

/// A server with the bucket of [`open`].
fn server() -> S3Server {
    let server = S3Server::start().unwrap();
    server.create_bucket("backups").unwrap();
    server
}

fn open(server: &S3Server) -> Archive {
    Archive::open_with("s3://backups/of/waltz", server.variables()).unwrap()
}

/// The same server, with one variable as this.
fn open_as(server: &S3Server, url: &str, name: &str, value: &str) -> Result<Archive, ArchiveError> {
    let variables = server.variables().map(|(own, usual)| match own == name {
        true => (own, value.to_owned()),
        false => (own, usual),
    });
    Archive::open_with(url, variables)
}

#[track_caller]
fn assert_says(error: &ArchiveError, expected: &[&str]) {
    let text = error.to_string();
    expected.iter().for_each(|part| assert!(text.contains(part), "{text:?} lacks {part:?}"));
}

#[tokio::test]
async fn what_is_written_is_listed_and_read_back() {
    let server = server();
    let archive = open(&server);
    assert!(archive.logs().await.unwrap().is_empty());
    for ids in [0..10, 10..14, 8..12] {
        let (name, bytes) = test_object(ids);
        archive.write(LOG, name, bytes.clone()).await.unwrap();
        let verified = archive.read(LOG, name).await.unwrap();
        assert_eq!((verified.piece(), verified.bytes()), (name, bytes.len()));
    }
    let notes = server.directory("backups").join("of/waltz/notes.txt");
    std::fs::write(notes, "of somebody else").unwrap();
    let logs = archive.logs().await.unwrap();
    assert_eq!(logs.keys().collect::<Vec<_>>(), [&LOG]);
    let objects: Vec<_> = logs[&LOG].keys().map(|object| (object.first.0, object.last.0)).collect();
    assert_eq!(objects, [(0, 9), (8, 11), (10, 13)]);
    assert_eq!(open(&server).pieces(LOG).await.unwrap(), logs[&LOG]);
    let reader = ArchiveReader::new(archive);
    let first = TransactionId(9);
    let to = Mark::before(TransactionId(11));
    let read = reader.read(LOG, first, to, u32::MAX).await.unwrap().unwrap();
    assert_eq!(plain(read), [record(9), record(10)].concat());
}

#[tokio::test]
async fn a_folder_of_a_bucket_gets_one_identity_for_good() {
    let server = server();
    assert_eq!(open(&server).identity().await.unwrap(), None);
    let identity = open(&server).identify().await.unwrap();
    assert_eq!(open(&server).identify().await.unwrap(), identity);
    let missing = Archive::open_with("s3://nowhere", server.variables()).unwrap();
    assert!(matches!(missing.identity().await, Err(ArchiveError::NoBucket { .. })));
}

#[tokio::test]
async fn a_conflict_of_conditional_writes_lets_only_one_cluster_take_over() {
    let server = server();
    let archive = open(&server);
    let [first, second] = [1, 2].map(|id| Lineage::unforked(CreationId(id)));
    server.set_quirks(Quirks { conflicts: u32::MAX, ..Quirks::default() });
    let error = archive.claim_takeover(&second, "Sunday").await.unwrap_err();
    assert!(error.to_string().contains("conflicting write"), "{error}");

    server.set_quirks(Quirks { conflicts: 2, ..Quirks::default() });
    archive.claim_takeover(&first, "Monday").await.unwrap();
    let error = archive.claim_takeover(&second, "Tuesday").await.unwrap_err();
    assert!(error.to_string().contains("Monday"), "{error}");
}

#[tokio::test]
async fn an_id_an_owner_and_a_move_are_written_despite_conflicts() {
    let server = server();
    let conflict = || server.set_quirks(Quirks { conflicts: 1, ..Quirks::default() });
    let [archive, inside, beside] = ["of/waltz", "of/waltz/inside", "of/waltz-2"].map(|folder| {
        Archive::open_with(&format!("s3://backups/{folder}"), server.variables()).unwrap()
    });
    conflict();
    let id = archive.identify().await.unwrap();
    conflict();
    archive.own("bank").await.unwrap();
    let error = archive.move_to(&inside, &|_, _| {}).await.unwrap_err();
    assert!(error.to_string().contains("is inside"), "{error}");
    conflict();
    archive.move_to(&beside, &|_, _| {}).await.unwrap();
    assert_eq!(beside.identity().await.unwrap(), Some(id));
    assert_eq!(beside.owner().await.unwrap().as_deref(), Some("bank"));
}

#[tokio::test]
async fn a_list_of_more_than_one_page_is_whole() {
    let server = server();
    let archive = open(&server);
    let (_, bytes) = test_object(0..1);
    let folder = LOG.folders().join("/");
    let folder = server.directory("backups").join("of/waltz").join(folder);
    std::fs::create_dir_all(&folder).unwrap();
    for id in 0..1500 {
        std::fs::write(folder.join(test_object(id..id + 1).0.file_name()), &bytes).unwrap();
    }
    let firsts = archive.pieces(LOG).await.unwrap().into_keys().map(|object| object.first.0);
    assert!(firsts.eq(0..1500));
}

#[tokio::test]
async fn a_changed_object_is_named_and_so_is_one_that_is_gone() {
    let server = server();
    let archive = open(&server);
    let (name, bytes) = test_object(0..3);
    archive.write(LOG, name, bytes).await.unwrap();
    let file = archive.place(LOG, name);
    let file = server.directory("backups").join(file.strip_prefix("s3://backups/").unwrap());
    let mut bytes = std::fs::read(&file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&file, bytes).unwrap();
    let error = archive.read(LOG, name).await.unwrap_err();
    assert!(matches!(error, ArchiveError::Damaged { .. }), "{error:?}");
    assert_says(&error, &[&archive.place(LOG, name), "not a valid archive object"]);
    std::fs::write(&file, b"").unwrap();
    assert_eq!(archive.get(LOG, name, Some(0..9)).await.unwrap(), "", "it ends before that");
    std::fs::remove_file(&file).unwrap();
    let error = archive.read(LOG, name).await.unwrap_err();
    assert!(matches!(error, ArchiveError::Missing { .. }), "{error:?}");
    assert_says(&error, &[&archive.place(LOG, name), "archive it again"]);
}

#[tokio::test]
async fn who_may_not_is_told_so_whatever_is_asked() {
    let server = server();
    let (name, bytes) = test_object(0..3);
    open(&server).write(LOG, name, bytes.clone()).await.unwrap();
    for (variable, wrong) in [("AWS_SECRET_ACCESS_KEY", "guessed"), ("AWS_ACCESS_KEY_ID", "nobody")]
    {
        let archive = open_as(&server, "s3://backups/of/waltz", variable, wrong).unwrap();
        let errors = [
            archive.logs().await.unwrap_err(),
            archive.read(LOG, name).await.unwrap_err(),
            archive.write(LOG, name, bytes.clone()).await.unwrap_err(),
        ];
        for error in errors {
            assert!(matches!(error, ArchiveError::Refused { .. }), "{error:?}");
            assert_says(&error, &["s3://backups/of/waltz", variable]);
        }
    }
}

#[tokio::test]
async fn a_bucket_that_is_not_there_is_no_empty_archive() {
    let server = server();
    let archive = Archive::open_with("s3://absent/waltz", server.variables()).unwrap();
    for error in [archive.logs().await.unwrap_err(), archive.pieces(LOG).await.unwrap_err()] {
        assert!(matches!(error, ArchiveError::NoBucket { .. }), "{error:?}");
        assert_says(&error, &["s3://absent/waltz", "no such bucket", "create it"]);
    }
    assert!(!server.directory("absent").exists());
}

#[tokio::test]
async fn a_server_that_goes_away_is_said_to_and_used_once_it_is_back() {
    let mut server = server();
    let reader = ArchiveReader::new(open(&server));
    for ids in [0..10, 10..20] {
        let (name, bytes) = test_object(ids);
        open(&server).write(LOG, name, bytes).await.unwrap();
    }
    let read = async |id| {
        let to = Mark::at(TransactionId(id));
        reader.read(LOG, TransactionId(id), to, u32::MAX).await
    };
    assert_eq!(plain(read(0).await.unwrap().unwrap()), record(0));
    server.stop();
    assert_eq!(plain(read(9).await.unwrap().unwrap()), record(9), "what was read is at hand");
    let error = read(10).await.unwrap_err();
    assert!(matches!(error, ArchiveError::Unreachable { .. }), "{error:?}");
    assert_says(&error, &["can't read", "s3://backups/of/waltz", "AWS_ENDPOINT"]);
    let (name, bytes) = test_object(20..30);
    let error = open(&server).write(LOG, name, bytes.clone()).await.unwrap_err();
    assert!(matches!(error, ArchiveError::Unreachable { .. }), "{error:?}");
    server.restart().unwrap();
    assert_eq!(plain(read(10).await.unwrap().unwrap()), record(10));
    open(&server).write(LOG, name, bytes).await.unwrap();
    assert_eq!(open(&server).pieces(LOG).await.unwrap().len(), 3);
}

#[test]
fn an_endpoint_without_tls_has_to_be_wanted() {
    let server = S3Server::start().unwrap();
    for word in ["false", "no", ""] {
        let error = open_as(&server, "s3://backups", "AWS_ALLOW_HTTP", word).unwrap_err();
        assert!(matches!(error, ArchiveError::Url { .. }), "{error:?}");
        assert_says(&error, &["http://127.0.0.1", "AWS_ALLOW_HTTP=true"]);
    }
    open_as(&server, "s3://backups", "AWS_ENDPOINT", "https://127.0.0.1").unwrap();
}

#[tokio::test]
async fn stalled_requests_are_counted_and_retried_a_few_times() {
    let server = server();
    let statistics = Arc::<ArchiveStatistics>::default();
    let archive = open(&server).counting_in(statistics.clone());
    let stalls = |count| vec![(".waltz", Duration::MAX); count];
    let (name, bytes) = test_object(0..3);
    server.set_quirks(Quirks { put_delays: stalls(1), get_delays: stalls(1), ..Quirks::default() });
    let archive = archive.with_latency(Duration::from_millis(500));
    archive.write(LOG, name, bytes.clone()).await.unwrap();
    let stalled = statistics.stalled_requests();
    assert!(stalled >= 2, "{stalled}");

    server.set_quirks(Quirks { put_delays: stalls(4), ..Quirks::default() });
    let archive = archive.with_latency(Duration::from_millis(5));
    let error = archive.put(LOG, name, bytes).await.unwrap_err();
    assert_says(&error, &["can't write", &archive.place(LOG, name), "any of 4 attempts"]);
    assert_eq!(statistics.stalled_requests(), stalled + 4);
}

#[tokio::test]
async fn an_object_in_glacier_is_not_blamed_on_the_keys() {
    let server = server();
    let archive = open(&server);
    let (name, bytes) = test_object(0..3);
    archive.write(LOG, name, bytes).await.unwrap();
    server.set_quirks(Quirks { cold: vec![".waltz"], ..Quirks::default() });
    let error = archive.read(LOG, name).await.unwrap_err();
    assert_says(&error, &[&archive.place(LOG, name), "cold storage"]);
    assert!(error.is_of_object(), "another object may hold the same transactions");
}
