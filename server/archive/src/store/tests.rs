//! Tests of archives in directories.

use url::Url;
use waltz_core::id::TransactionId;

use crate::error::ArchiveError;
use crate::store::Archive;
use crate::store::objects::ObjectSource;
use crate::testing::{LOG, test_object};

#[tokio::test]
async fn what_is_written_is_listed_and_read_back() {
    let directory = tempfile::tempdir().unwrap();
    let archive = Archive::open(directory.path().to_str().unwrap()).unwrap();
    assert!(archive.pieces(LOG).await.unwrap().is_empty());
    for ids in [0..10, 10..14, 8..12] {
        let (name, bytes) = test_object(ids);
        archive.write(LOG, name, bytes.clone()).await.unwrap();
        let verified = archive.read(LOG, name).await.unwrap();
        assert_eq!((verified.piece(), verified.bytes()), (name, bytes.len()));
    }
    std::fs::write(directory.path().join("notes.txt"), "of somebody else").unwrap();
    let logs = archive.logs().await.unwrap();
    assert_eq!(logs.keys().collect::<Vec<_>>(), [&LOG]);
    let objects: Vec<_> = logs[&LOG].keys().map(|object| (object.first.0, object.last.0)).collect();
    assert_eq!(objects, [(0, 9), (8, 11), (10, 13)]);
    let later = archive.list(LOG, TransactionId(8)).await.unwrap();
    assert_eq!(later.len(), 2, "{later:?}");
    let again = Archive::open(Url::from_file_path(directory.path()).unwrap().as_ref());
    assert_eq!(again.unwrap().pieces(LOG).await.unwrap(), logs[&LOG]);
}

#[tokio::test]
async fn a_changed_object_is_named() {
    let directory = tempfile::tempdir().unwrap();
    let archive = Archive::open(directory.path().to_str().unwrap()).unwrap();
    let (name, bytes) = test_object(0..3);
    archive.write(LOG, name, bytes).await.unwrap();
    let place = archive.place(LOG, name);
    std::fs::write(&place, b"WALTZARC and something else").unwrap();
    let error = archive.read(LOG, name).await.unwrap_err().to_string();
    assert!(error.contains(&place) && error.contains("version"), "{error}");
    std::fs::write(&place, b"").unwrap();
    assert_eq!(archive.get(LOG, name, Some(0..9)).await.unwrap(), "", "it ends before that");
    std::fs::remove_file(&place).unwrap();
    let error = archive.read(LOG, name).await.unwrap_err().to_string();
    assert!(error.contains(&place), "{error}");
}

#[tokio::test]
async fn a_directory_that_is_not_there_is_no_empty_archive() {
    let directory = tempfile::tempdir().unwrap();
    let absent = directory.path().join("absent");
    let archive = Archive::open(absent.to_str().unwrap()).unwrap();
    assert!(matches!(archive.pieces(LOG).await, Err(ArchiveError::Absent(path)) if path == absent));
    let (name, bytes) = test_object(0..3);
    assert!(matches!(archive.write(LOG, name, bytes).await, Err(ArchiveError::Absent(_))));
}

#[tokio::test]
async fn a_directory_may_be_named_by_way_of_another_one() {
    let directory = tempfile::tempdir().unwrap();
    for name in ["archive", "beside"] {
        std::fs::create_dir(directory.path().join(name)).unwrap();
    }
    let around = directory.path().join("beside/../archive");
    let archive = Archive::open(around.to_str().unwrap()).unwrap();
    let (name, bytes) = test_object(0..3);
    archive.write(LOG, name, bytes).await.unwrap();
    let direct = Archive::open(directory.path().join("archive").to_str().unwrap()).unwrap();
    assert_eq!(direct.pieces(LOG).await.unwrap().len(), 1);
    let absent = directory.path().join("beside/../absent");
    let error = Archive::open(absent.to_str().unwrap()).unwrap_err();
    assert!(matches!(error, ArchiveError::Absent(_)), "{error}");
}

#[tokio::test]
async fn an_archive_gets_one_identity_for_good() {
    let directory = tempfile::tempdir().unwrap();
    let open = || Archive::open(directory.path().to_str().unwrap()).unwrap();
    let (name, bytes) = test_object(0..3);
    open().write(LOG, name, bytes).await.unwrap();
    assert_eq!(open().identity().await.unwrap(), None, "0.1.0 (01b2313) has written to it");
    let one = open();
    let other = open();
    let (one, other) = tokio::join!(one.identify(), other.identify());
    let identity = one.unwrap();
    assert_eq!((other.unwrap(), open().identify().await.unwrap()), (identity, identity));
    assert_eq!(open().identity().await.unwrap(), Some(identity));
    assert_eq!(open().logs().await.unwrap().len(), 1);
    let file = directory.path().join("archive-id");
    assert_eq!(std::fs::read_to_string(&file).unwrap(), format!("{identity}\n"));
    std::fs::write(&file, "mine").unwrap();
    let error = open().identify().await.unwrap_err().to_string();
    assert!(error.contains("archive-id") && error.contains("16 hexadecimal"), "{error}");
}

#[test]
fn what_names_no_archive_is_refused() {
    for url in ["", "ftp://host/folder", "s3://", "file://host/folder", "http://["] {
        let error = Archive::open(url).unwrap_err().to_string();
        assert!(error.contains(&format!("{url:?}")) && error.contains("s3://BUCKET"), "{error}");
    }
}

#[tokio::test]
async fn a_writer_that_knows_its_archive_uses_no_directory_in_its_place() {
    let site = tempfile::tempdir().unwrap();
    let [mount, disk] = ["mount", "disk"].map(|name| site.path().join(name));
    std::fs::create_dir(&mount).unwrap();
    let archive = Archive::open(mount.to_str().unwrap()).unwrap();
    let archive = archive.clone().expecting(archive.identify().await.unwrap());
    archive.confirm().await.unwrap();
    std::fs::rename(&mount, &disk).unwrap();
    std::fs::create_dir(&mount).unwrap();
    let (name, bytes) = test_object(0..3);
    for error in [
        archive.put(LOG, name, bytes.clone()).await.unwrap_err(),
        archive.give_up(waltz_core::id::LogId(1)).await.unwrap_err(),
        archive.own("bank").await.unwrap_err(),
        archive.get(LOG, name, None).await.unwrap_err(),
        archive.pieces(LOG).await.unwrap_err(),
        archive.catalogs().await.unwrap_err(),
    ] {
        assert!(matches!(error, ArchiveError::Replaced { .. }), "{error}");
    }
    std::fs::remove_dir(&mount).expect("nothing was written there");
    std::fs::rename(&disk, &mount).unwrap();
    archive.write(LOG, name, bytes).await.unwrap();
}

#[tokio::test]
async fn a_listing_that_lacks_a_listed_batch_fails() {
    let directory = tempfile::tempdir().unwrap();
    let archive = Archive::open(directory.path().to_str().unwrap()).unwrap();
    // Listings include subfolders, so this batch is listed and then not found.
    archive
        .put_note("batches/moved/0-00000000000000000001-0000000000000001.batch", "".into())
        .await
        .unwrap();
    let error = archive.pieces(LOG).await.unwrap_err().to_string();
    assert!(error.contains("keep disappearing"), "{error}");
}
