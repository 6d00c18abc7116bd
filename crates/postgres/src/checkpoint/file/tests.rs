use super::*;
use crate::checkpoint::Store;

fn checkpoint(position: u64) -> Checkpoint {
    Checkpoint {
        relay: "relay \"x\"\n".to_owned(),
        system: SystemIdentifier(u64::MAX),
        timeline: Timeline(3),
        database: "app".to_owned(),
        slot: "walpost".to_owned(),
        position: Lsn::new(position),
        commit_time: Some(Timestamp::from_postgres_micros(-5)),
        settled_rows: None,
        epoch: Epoch(0),
    }
}

fn store_at(path: &Path) -> FileStore {
    FileStore::new(path)
}

#[tokio::test]
async fn loads_claimed_and_saved_checkpoint() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("checkpoint");
    let mut store = store_at(&path);
    assert_eq!(store.load().await.unwrap(), None);
    assert_eq!(store.claim(&checkpoint(10)).await.unwrap(), Epoch(1));
    store.save(&checkpoint(20)).await.unwrap();
    store.save(&Checkpoint { commit_time: None, ..checkpoint(20) }).await.unwrap();
    let expected = Checkpoint { epoch: Epoch(1), ..checkpoint(20) };
    assert_eq!(store.load().await.unwrap(), Some(expected.clone()));
    assert_eq!(store_at(&path).load().await.unwrap(), Some(expected));
    assert!(!with_suffix(&path, "tmp").exists());
}

#[tokio::test]
async fn keeps_settled_rows_until_a_save_omits_them() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("checkpoint");
    let settled_rows = Some(SettledRows { commit_lsn: Lsn::new(u64::MAX), through: Lsn::new(15) });
    let mut store = store_at(&path);
    store.replace(&Checkpoint { settled_rows, ..checkpoint(10) }).await.unwrap();
    assert_eq!(store_at(&path).load().await.unwrap().unwrap().settled_rows, settled_rows);
    store.claim(&Checkpoint { settled_rows, ..checkpoint(10) }).await.unwrap();
    store.save(&checkpoint(20)).await.unwrap();
    assert_eq!(store.load().await.unwrap().unwrap().settled_rows, None);
}

#[tokio::test]
async fn claim_keeps_newer_stored_checkpoint() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("checkpoint");
    let rows = SettledRows { commit_lsn: Lsn::new(30), through: Lsn::new(25) };
    let newer = Checkpoint { settled_rows: Some(rows), ..checkpoint(20) };
    store_at(&path).replace(&newer).await.unwrap();
    let offered = Checkpoint { commit_time: None, ..checkpoint(10) };
    let mut store = store_at(&path);
    store.claim(&offered).await.unwrap();
    assert_eq!(store.load().await.unwrap(), Some(Checkpoint { epoch: Epoch(2), ..newer }));
}

#[tokio::test]
async fn rejects_unclaimed_and_backward_saves() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = store_at(&directory.path().join("checkpoint"));
    assert!(matches!(store.save(&checkpoint(1)).await, Err(Error::NotClaimed)));
    store.claim(&checkpoint(10)).await.unwrap();
    let refused = store.save(&checkpoint(9)).await;
    assert!(matches!(refused, Err(Error::Backwards { .. })), "{refused:?}");
    assert_eq!(store.load().await.unwrap().unwrap().position, Lsn::new(10));
}

#[tokio::test]
async fn claim_keeps_position_saved_by_predecessor() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("checkpoint");
    let mut first = store_at(&path);
    first.claim(&checkpoint(10)).await.unwrap();
    first.save(&checkpoint(30)).await.unwrap();
    drop(first);
    let mut second = store_at(&path);
    assert_eq!(second.claim(&checkpoint(20)).await.unwrap(), Epoch(2));
    assert_eq!(second.load().await.unwrap().unwrap().position, Lsn::new(30));
    let other = Checkpoint { slot: "other".to_owned(), ..checkpoint(5) };
    assert_eq!(second.claim(&other).await.unwrap(), Epoch(3));
    assert_eq!(second.load().await.unwrap().unwrap().position, Lsn::new(5));
}

#[tokio::test]
async fn lock_excludes_second_store_until_released() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("checkpoint");
    let mut first = store_at(&path);
    first.claim(&checkpoint(10)).await.unwrap();
    let mut second = Store::File(store_at(&path));
    assert!(matches!(second.claim(&checkpoint(10)).await, Err(Error::Locked { .. })));
    assert!(matches!(second.replace(&checkpoint(10)).await, Err(Error::Locked { .. })));
    assert!(matches!(second.forget().await, Err(Error::Locked { .. })));
    drop(first);
    second.claim(&checkpoint(10)).await.unwrap();
}

#[tokio::test]
async fn releases_lock_shared_with_child_process() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("checkpoint");
    let mut first = store_at(&path);
    first.claim(&checkpoint(10)).await.unwrap();
    // A duplicate shares the lock in the same way as a descriptor inherited through fork.
    let _inherited = first.state.lock().unwrap().lock.as_ref().unwrap().0.try_clone().unwrap();
    drop(first);
    store_at(&path).claim(&checkpoint(10)).await.unwrap();
}

#[tokio::test]
async fn epoch_fences_writer_after_lock_file_removal() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("checkpoint");
    let mut first = store_at(&path);
    first.claim(&checkpoint(10)).await.unwrap();
    fs::remove_file(with_suffix(&path, "lock")).unwrap();
    store_at(&path).claim(&checkpoint(10)).await.unwrap();
    assert!(matches!(first.save(&checkpoint(20)).await, Err(Error::Fenced { ours: 1, theirs: 2 })));
}

#[tokio::test]
async fn reports_file_removed_while_in_use() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("checkpoint");
    let mut store = store_at(&path);
    store.claim(&checkpoint(10)).await.unwrap();
    fs::remove_file(&path).unwrap();
    assert!(matches!(store.save(&checkpoint(20)).await, Err(Error::Gone { .. })));
}

#[test]
fn detects_every_truncation_and_flipped_byte() {
    let path = Path::new("checkpoint");
    let bytes = encode(path, &checkpoint(0x16_B374_D848)).unwrap();
    assert_eq!(decode(path, &bytes).unwrap(), checkpoint(0x16_B374_D848));
    for length in 0..bytes.len() - 2 {
        assert!(decode(path, &bytes[..length]).is_err(), "{length} bytes");
    }
    for at in 0..bytes.len() {
        let mut flipped = bytes.clone();
        flipped[at] ^= 1;
        // Some flips, such as one in whitespace, may leave the content unchanged.
        if let Ok(read) = decode(path, &flipped) {
            assert_eq!(read, checkpoint(0x16_B374_D848), "byte {at}");
        }
    }
}

#[test]
fn distinguishes_newer_format_from_damage() {
    let bytes = br#"{"checksum":"?","checkpoint":{"format_version":2,"more":true}}"#;
    assert!(matches!(decode(Path::new("c"), bytes), Err(Error::NewerFormat { found: 2 })));
    for bytes in [&b""[..], b"{}", b"nonsense", b"{\"checksum\":\"\",\"checkpoint\":{}}"] {
        let error = decode(Path::new("c"), bytes).unwrap_err();
        assert!(matches!(error, Error::Damaged { .. }) && error.needs_operator(), "{error}");
    }
}

#[tokio::test]
async fn missing_directory_error_names_path() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = store_at(&directory.path().join("absent/checkpoint"));
    let load = store.load().await.unwrap_err();
    let claim = store.claim(&checkpoint(1)).await.unwrap_err();
    for error in [load, claim] {
        assert!(error.to_string().contains("absent/checkpoint"), "{error}");
        assert!(error.problem().hint.to_string().contains("create its directory"), "{error}");
    }
}

#[test]
fn retries_only_transient_file_errors() {
    use std::io::ErrorKind;
    for (kind, remedy) in [
        (ErrorKind::NotFound, Some("create its directory")),
        (ErrorKind::NotADirectory, Some("create its directory")),
        (ErrorKind::IsADirectory, Some("checkpoint.path")),
        (ErrorKind::PermissionDenied, Some("let the user that walpost runs as")),
        (ErrorKind::ReadOnlyFilesystem, Some("read-only")),
        (ErrorKind::StorageFull, None),
        (ErrorKind::StaleNetworkFileHandle, None),
        (ErrorKind::Other, None),
    ] {
        let error = Error::File { path: "c".into(), action: "read", source: kind.into() };
        assert_eq!(error.needs_operator(), remedy.is_some(), "{kind}: {error}");
        assert!(error.problem().hint.to_string().contains(remedy.unwrap_or_default()), "{kind}: {error}");
    }
}

#[tokio::test]
async fn missing_directory_is_not_an_empty_store() {
    let directory = tempfile::tempdir().unwrap();
    let disk = directory.path().join("disk");
    let mut store = store_at(&disk.join("checkpoint"));
    let refused = store.load().await.unwrap_err();
    assert!(matches!(refused, Error::File { action: "read", .. }), "{refused:?}");
    fs::create_dir(&disk).unwrap();
    assert_eq!(store.load().await.unwrap(), None);
}
