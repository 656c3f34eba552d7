//! Compares the journal with a simple model across restarts, torn writes and corruption.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    fs::{self, File},
    io,
    os::unix::fs::FileExt,
    path::PathBuf,
};

use rand::{RngExt, SeedableRng, rngs::StdRng};
use tempfile::TempDir;

use super::{
    Frame, Journal, MetadataKey, SEGMENT_BYTES,
    damage::{LastFrameByte, lose_power},
    frame::{BLOCK, BlockContent, FrameChange, FrameHeader, FrameKind, RecordRange, SealedFrame},
};
use crate::storage::StorageError;

/// The number of bytes that a disk writes atomically.
const SECTOR: usize = 512;

thread_local! {
    /// The number of writes until the power fails, and the randomness that chooses which sectors of the last write
    /// reach the disk.
    static CRASH: RefCell<Option<(u32, StdRng)>> = const { RefCell::new(None) };
}

/// Called before each write. Fails for the write during which the power fails.
pub fn crash(file: &File, offset: u64, blocks: &[u8]) -> io::Result<()> {
    CRASH.with_borrow_mut(|crash| {
        let Some((left, rng)) = crash else { return Ok(()) };
        if *left > 0 {
            *left -= 1;
            return Ok(());
        }
        for (number, sector) in blocks.chunks(SECTOR).enumerate() {
            if rng.random_bool(0.5) {
                file.write_all_at(sector, offset + (number * SECTOR) as u64)?;
            }
        }
        Err(io::Error::other("the power failed"))
    })
}

/// The expected contents of a journal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Model {
    first: u64,
    /// A record repeats one byte. The value is that byte and the length.
    records: BTreeMap<u64, (u8, usize)>,
    notes: BTreeMap<u64, u8>,
}

impl Model {
    fn next(&self) -> u64 {
        self.records.last_key_value().map_or(self.first, |(number, _)| number + 1)
    }

    /// Makes a frame with a few changes, and applies them to the model.
    fn change(&mut self, rng: &mut StdRng) -> Frame {
        let mut frame = Frame::default();
        for _ in 0..rng.random_range(1..4) {
            match rng.random_range(0..10) {
                0 => {
                    let from = rng.random_range(self.first..=self.next() + 1);
                    self.records.split_off(&from);
                    frame.truncate(from);
                }
                1 => {
                    let below = rng.random_range(self.first..=self.next() + 2);
                    self.records = self.records.split_off(&below);
                    self.first = below;
                    frame.release(below);
                }
                2 => {
                    let name = rng.random_range(0..3);
                    let value = rng.random();
                    frame.set_metadata(MetadataKey(name), &[value]);
                    self.notes.insert(name, value);
                }
                _ => {
                    let byte = rng.random();
                    let length = rng.random_range(1..BLOCK);
                    frame.record(self.next(), |bytes| bytes.extend(vec![byte; length]));
                    self.records.insert(self.next(), (byte, length));
                }
            }
        }
        frame
    }

    fn of(journal: &Journal) -> Self {
        let mut records = BTreeMap::new();
        let read = journal.read(0, u64::MAX, &mut |number, value| {
            assert!(value.iter().all(|byte| *byte == value[0]), "record {number} is of two");
            records.insert(number, (value[0], value.len())).is_none()
        });
        read.unwrap();
        let notes = (0..3).filter_map(|name| Some((name, journal.metadata(MetadataKey(name))?[0]))).collect();
        Self { first: journal.index().first(), records, notes }
    }
}

struct JournalFixture {
    directory: TempDir,
    rng: StdRng,
}

impl JournalFixture {
    fn new(seed: u64) -> Self {
        // These tests simulate what reaches the disk, so an in-memory file system is sufficient.
        let directory = TempDir::new_in("/dev/shm").or_else(|_| TempDir::new()).unwrap();
        Self { directory, rng: StdRng::seed_from_u64(seed) }
    }

    fn open(&self) -> Result<Journal, StorageError> {
        Journal::open(self.directory.path())
    }

    /// Creates a journal, writes `writes` random frames, and returns the model.
    fn written(&mut self, writes: usize) -> Model {
        let journal = self.open().unwrap();
        let mut model = Model::default();
        for _ in 0..writes {
            journal.write(model.change(&mut self.rng)).unwrap();
        }
        model
    }

    /// Runs `write` with a power failure in one of its first `writes` writes, or with none. Returns whether the power
    /// failed.
    fn crashes_after(&mut self, writes: u32, write: impl FnOnce() -> Result<(), StorageError>) -> bool {
        CRASH.set(Some((self.rng.random_range(0..writes), StdRng::seed_from_u64(self.rng.random()))));
        let written = write();
        CRASH.set(None);
        written.is_err()
    }

    fn files(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.directory.path()).unwrap();
        let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
        files.sort();
        files
    }
}

#[test]
fn journal_matches_model_across_restarts() {
    for seed in 0..40 {
        let mut fixture = JournalFixture::new(seed);
        let mut journal = fixture.open().unwrap();
        let mut model = Model::default();

        for _ in 0..120 {
            journal.write(model.change(&mut fixture.rng)).unwrap();
            if fixture.rng.random_bool(0.1) {
                drop(journal);
                journal = fixture.open().unwrap_or_else(|error| panic!("seed {seed}: {error}"));
            }
            assert_eq!(Model::of(&journal), model, "seed {seed}");
        }

        assert!(fixture.files().len() < 40, "seed {seed}: files are written over");
    }
}

/// A power failure can leave any part of a write on disk. The journal then opens either without the write or with all
/// of it. The outcome can change until the journal is settled, but not afterward.
#[test]
fn torn_write_is_atomic() {
    for seed in 0..400 {
        let mut fixture = JournalFixture::new(seed);
        let mut model = Model::default();
        let mut torn = Model::default();
        for _ in 0..12 {
            let mut journal = fixture.open().unwrap_or_else(|error| panic!("seed {seed}: {error}"));
            while fixture.crashes_after(4, || journal.sync_recovered()) {
                drop(journal);
                journal = fixture.open().unwrap_or_else(|error| panic!("seed {seed}: {error}"));
            }

            let recovered = Model::of(&journal);
            assert!(
                recovered == model || recovered == torn,
                "seed {seed}: {recovered:?} is neither {model:?} nor {torn:?}"
            );
            model = recovered.clone();
            torn = recovered;
            let mut rng = StdRng::seed_from_u64(fixture.rng.random());
            while !fixture.crashes_after(12, || journal.write(torn.change(&mut rng))) {
                model = torn.clone();
            }
        }
    }
}

#[test]
fn corruption_that_loses_data_is_rejected() {
    let mut refused = 0;
    for seed in 0..150 {
        let mut fixture = JournalFixture::new(seed);
        let mut model = fixture.written(40);
        let journal = fixture.open().unwrap();
        journal.write(model.change(&mut fixture.rng)).unwrap();
        drop(journal);

        let files = fixture.files();
        let path = &files[fixture.rng.random_range(0..files.len())];
        let mut bytes = fs::read(path).unwrap();
        let end = bytes.iter().rposition(|byte| *byte != 0).expect("it was written");
        let at = fixture.rng.random_range(0..=end);
        bytes[at] ^= 1 << fixture.rng.random_range(0..8);
        fs::write(path, &bytes).unwrap();

        match fixture.open() {
            Ok(journal) => assert_eq!(Model::of(&journal), model, "seed {seed}: byte {at} of {}", path.display()),
            Err(StorageError::Corrupt { .. } | StorageError::NewerFormat { .. }) => {
                refused += 1;
                assert!(fs::read(path).unwrap() == bytes, "seed {seed}: what does not read was changed");
            }
            Err(error) => panic!("seed {seed}: {error}"),
        }
    }

    assert!(refused > 20, "only {refused} flips met what is in use");
}

/// Captures the log output of `act`.
fn logged(act: impl FnOnce()) -> String {
    let (mut reader, writer) = io::pipe().unwrap();
    let out = move || writer.try_clone().expect("a descriptor can be duplicated");
    tracing::subscriber::with_default(tracing_subscriber::fmt().with_writer(out).finish(), act);
    io::read_to_string(&mut reader).unwrap()
}

#[test]
fn corrupt_last_frame_is_rejected() {
    for seed in 0..100 {
        let mut fixture = JournalFixture::new(seed);
        let writes = fixture.rng.random_range(1..40);
        let model = fixture.written(writes);

        // Half of the damage hits the header.
        let position = fixture.rng.random_range(0..if seed % 2 == 0 { 56 } else { 3 * BLOCK as u64 });
        let byte = LastFrameByte::find(fixture.directory.path(), position);
        byte.invert();
        let error = fixture.open().err().unwrap_or_else(|| panic!("seed {seed}: the frame was dropped"));
        assert!(matches!(error, StorageError::Corrupt { .. } | StorageError::NewerFormat { .. }), "{error}");

        byte.invert();
        assert_eq!(Model::of(&fixture.open().unwrap()), model, "seed {seed}");
    }
}

#[test]
fn torn_last_frame_is_reported_but_stale_data_is_not() {
    for seed in 0..60 {
        let mut fixture = JournalFixture::new(seed);
        let model = fixture.written(40);
        assert_eq!(logged(|| drop(fixture.open().unwrap())), "", "seed {seed}");
        lose_power(fixture.directory.path(), fixture.rng.random_range(1..12) * SECTOR);
        let log = logged(|| assert_eq!(Model::of(&fixture.open().unwrap()), model, "seed {seed}"));
        assert!(log.contains("the last log record, which is incomplete"), "seed {seed}: {log}");
    }
}

#[test]
fn unsynced_note_survives_crashes_and_after_a_sync_power_failures() {
    const NOTE: MetadataKey = MetadataKey(9);
    for seed in 0..40 {
        let mut fixture = JournalFixture::new(seed);
        let mut model = fixture.written(3);
        let mut newest = None;
        for value in 0..60 {
            let journal = fixture.open().unwrap();
            assert_eq!(journal.metadata(NOTE), newest, "seed {seed}");
            journal.sync_recovered().unwrap();

            let synced = newest.replace(vec![value]);
            journal.set_unsynced_metadata(NOTE, vec![value]).unwrap();
            let next = fixture.rng.random_range(0..3);
            match next {
                0 => journal.write(model.change(&mut fixture.rng)).unwrap(),
                1 => journal.sync_metadata().unwrap(),
                _ => {}
            }

            drop(journal);
            if fixture.rng.random() {
                lose_power(fixture.directory.path(), 0);
                newest = if next < 2 { newest } else { synced };
            }
        }
    }
}

/// A crash can occur after the first frame of a new file is written, but before the previous file is marked as
/// continued.
#[test]
fn corrupt_start_is_rejected_even_if_unreferenced() {
    let fixture = JournalFixture::new(1);
    let write = |journal: &Journal, number| {
        let mut frame = Frame::default();
        frame.record(number, |bytes| bytes.push(7));
        journal.write(frame)
    };

    let journal = fixture.open().unwrap();
    // Together with the first frame, these records fill the first file.
    (0..SEGMENT_BYTES / BLOCK as u64 - 1).for_each(|number| write(&journal, number).unwrap());

    CRASH.set(Some((1, StdRng::seed_from_u64(1))));
    write(&journal, 7).expect_err("the power fails in the second write, after the beginning of the next file");
    CRASH.set(None);
    drop(journal);

    write(&fixture.open().unwrap(), 7).unwrap();
    let newest = File::options().write(true).open(&fixture.files()[1]).unwrap();
    newest.write_all_at(&[0xff], 30).unwrap();

    let error = fixture.open().err().expect("a record is missing");
    assert!(matches!(error, StorageError::Corrupt { .. }), "{error}");
}

/// A truncated file is missing acknowledged records, although the remainder looks like a normal end of the log.
#[test]
fn truncated_file_is_rejected_unless_no_data_is_lost() {
    let mut refused = 0;
    for seed in 0..100 {
        let mut fixture = JournalFixture::new(seed);
        let model = fixture.written(40);
        let files = fixture.files();
        let file = File::options().write(true).open(&files[fixture.rng.random_range(0..files.len())]).unwrap();

        // Truncation cannot be detected if the file was never longer than its first frame.
        let bytes = file.metadata().expect("the file exists").len();
        file.set_len(fixture.rng.random_range(2 * BLOCK as u64..=bytes)).unwrap();

        match fixture.open() {
            Ok(journal) => assert_eq!(Model::of(&journal), model, "seed {seed}"),
            Err(StorageError::Corrupt { .. }) => refused += 1,
            Err(error) => panic!("seed {seed}: {error}"),
        }
    }

    assert!(refused > 10, "only {refused} cuts met what is in use");
}

#[test]
fn missing_file_is_rejected() {
    for seed in 0..60 {
        let mut fixture = JournalFixture::new(seed);
        let model = fixture.written(40);
        let files = fixture.files();
        fs::remove_file(&files[fixture.rng.random_range(0..files.len())]).unwrap();
        if let Ok(journal) = fixture.open() {
            assert_eq!(Model::of(&journal), model, "seed {seed}: only what is not needed may be missing");
        }
    }
}

#[test]
fn rocksdb_log_is_rejected_as_older_format() {
    let fixture = JournalFixture::new(1);
    fs::write(fixture.directory.path().join("CURRENT"), "MANIFEST-000004").unwrap();
    fs::write(fixture.directory.path().join("000005.log"), [7; 9000]).unwrap();
    let error = fixture.open().err().expect("the format is unsupported");
    assert!(matches!(error, StorageError::OlderFormat { .. }), "{error}");
}

/// A frame as version 1 wrote it.
#[test]
fn version_1_frame_decodes() {
    const STORED: &str = "72716c67010000000700000000000000030000000000000000000000000000000020000000000000000000005f0000009efdccb3094b860f020300000000\
        00000005020000000000000003000000000000000500000000000000001000000000000004050000000000000003010000000000000004000000766f7465\
        01050000000000000000050000000000000005000000656e747279";
    let stored: Vec<u8> =
        (0..STORED.len() / 2).map(|at| u8::from_str_radix(&STORED[2 * at..][..2], 16).unwrap()).collect();
    let mut blocks = stored.clone();
    blocks.resize(BLOCK, 0);

    let BlockContent::Frame(header) = FrameHeader::parse(&blocks) else { panic!("no frame") };
    assert_eq!(
        header,
        FrameHeader { journal: 7, segment: 3, number: 0, file_bytes: 8192, kind: FrameKind::Changes, body_bytes: 95 }
    );

    let frame = SealedFrame::verify(header, blocks).expect("the frame is intact");
    let part = RecordRange { segment: 2, records: 3..5, offset: 4096 };
    let changes = [
        FrameChange::Release(3),
        FrameChange::ExternalRange(part),
        FrameChange::SetNext(5),
        FrameChange::Metadata(MetadataKey(1), b"vote"),
        FrameChange::Truncate(5),
        FrameChange::Record(5, b"entry"),
    ];
    assert_eq!(frame.changes().unwrap(), changes);
}

#[test]
fn log_is_rejected_as_newer_format() {
    let mut fixture = JournalFixture::new(1);
    fixture.written(3);
    let path = &fixture.files()[0];
    File::options().write(true).open(path).and_then(|file| file.write_all_at(&[9], 4)).unwrap();
    let error = fixture.open().err().expect("the format is unsupported");
    assert!(matches!(error, StorageError::NewerFormat { .. }), "{error}");
}

#[test]
fn oversized_frame_gets_dedicated_file() {
    let fixture = JournalFixture::new(1);
    let journal = fixture.open().unwrap();
    let large = 3 * SEGMENT_BYTES as usize;

    for number in 0..3 {
        let mut frame = Frame::default();
        frame.record(number, |bytes| bytes.extend(vec![7; large]));
        journal.write(frame).unwrap();
    }
    drop(journal);

    let records = Model::of(&fixture.open().unwrap()).records;
    assert_eq!(records.into_values().collect::<Vec<_>>(), vec![(7, large); 3]);
}

/// A slow reader can still be active when its records are released and files are reused.
#[test]
fn file_being_read_is_not_overwritten() {
    let fixture = JournalFixture::new(1);
    let journal = fixture.open().unwrap();
    let write = |number: u64, released: u64| {
        let mut frame = Frame::default();
        frame.record(number, |bytes| bytes.extend_from_slice(&number.to_le_bytes()));
        frame.release(released);
        journal.write(frame).unwrap();
    };

    (0..4).for_each(|number| write(number, 0));
    let location = journal.index().locations(2..3).pop().expect("the entry is indexed");

    (4..100).for_each(|number| write(number, number));

    let frame = location.segment.read(location.offset).unwrap().expect("the frame is intact");
    assert!(format!("{:?}", frame.changes()).contains("Record(2"));
}
