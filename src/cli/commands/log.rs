//! `ottla log`, which inspects segment files offline.

use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use serde_json::Value;

use super::output::Progress;
use super::{CommonArgs, Context, json, record_format};
use crate::admin::AdminError;
use crate::admin::record::records;
use crate::admin::segment_scan::{SegmentReader, base_offset, find_segments};
use crate::backup::dump::{self, Dump};
use crate::cli::Environment;
use crate::env::Env;
use crate::env::disk::{OpenMode, read_file};
use crate::storage::{StorageError, check_for_lost_records};
use crate::telemetry::text::{counted, escaped, json_escaped, json_line, json_value};
use crate::types::Offset;
use crate::wire::batch::{Batch, batches};
use crate::wire::compress::Codec;
use crate::wire::control::ControlType;

#[derive(clap::Args)]
pub(in crate::cli) struct LogArgs {
    #[command(subcommand)]
    action: Action,
    /// Print JSON
    #[arg(long, global = true)]
    json: bool,
}

#[derive(clap::Subcommand)]
enum Action {
    /// Print the batches of segment files, or the objects of a backup
    Dump {
        /// Segment files, partition directories, log directories, or files of a backup
        #[arg(required = true, value_name = "PATH")]
        paths: Vec<PathBuf>,
        /// Also print the records
        #[arg(long)]
        records: bool,
    },
    /// Check checksums, records and offsets; the exit status is 1 if any are corrupt
    Verify {
        /// Segment files, partition directories or log directories
        #[arg(required = true, value_name = "PATH")]
        paths: Vec<PathBuf>,
    },
}

pub(in crate::cli) fn run(env: &Env, environment: &Environment, args: &LogArgs) -> ExitCode {
    let common = CommonArgs { json: args.json, ..CommonArgs::default() };
    super::run(env, environment, &common, async |context| inspect(context, &args.action))
}

fn inspect(context: &Context<'_>, action: &Action) -> Result<(), AdminError> {
    let (out, Action::Dump { paths, .. } | Action::Verify { paths }) = (context.out, action);
    let mut scan = Scan {
        context,
        action,
        progress: None,
        total_bytes: 0,
        done_bytes: 0,
        batches: 0,
        records: 0,
        next_offset: 0,
        problems: Vec::new(),
        buffer: Vec::new(),
        has_backup_object: false,
    };
    let mut logs = Vec::new();
    for path in paths {
        let invalid = |why: String| {
            AdminError::Other(format!(
                "{}: {why}. Name a .log file, a partition directory or a log directory",
                path.display()
            ))
        };
        let segments = find_segments(&*context.env.disk, path).map_err(|error| invalid(error.to_string()))?;
        if segments.first().is_none_or(|(file, _)| {
            file.extension().is_some_and(|it| it.to_string_lossy().ends_with("index"))
        }) {
            return Err(invalid("no segment found".to_owned()));
        }
        scan.total_bytes += segments.iter().map(|(_, bytes)| bytes).sum::<u64>();
        logs.extend(segments.chunk_by(|a, b| a.0.parent() == b.0.parent()).map(<[_]>::to_vec));
    }
    scan.progress =
        matches!(action, Action::Verify { .. }).then(|| out.progress("Verifying", scan.total_bytes));
    let mut stdout = BufWriter::new(io::stdout());
    let written = logs.iter().try_for_each(|segments| {
        scan.next_offset = 0;
        let known = scan.problems.len();
        segments.iter().try_for_each(|(path, _)| scan.segment(path, &mut stdout))?;
        // A corrupt batch can look like a gap too, and the scan has reported any file that cannot be read.
        if let (Action::Verify { .. }, [(first, _), _, ..]) = (action, segments.as_slice())
            && let Some(dir) = first.parent().filter(|_| scan.problems.len() == known)
            && let Err(StorageError::Corrupt { path, position, why }) =
                check_for_lost_records(&*context.env.disk, dir)
        {
            scan.problems.push((path.display().to_string(), position, why));
        }
        io::Result::Ok(())
    });
    if let Err(error) = written.and_then(|()| stdout.flush())
        && error.kind() != io::ErrorKind::BrokenPipe
    {
        return Err(AdminError::Other(format!("Cannot write the output: {error}")));
    }
    let Scan { batches, records, problems, progress, has_backup_object, .. } = scan;
    drop(progress);
    let lines = problems.iter().map(|(file, position, why)| format!("{file} at position {position}: {why}"));
    if !problems.is_empty() {
        out.set_failed();
    }
    if matches!(action, Action::Dump { .. }) {
        lines.for_each(|line| out.note(&line));
        return Ok(());
    }
    let segments: usize = logs.iter().map(Vec::len).sum();
    let items: Vec<_> = problems
        .iter()
        .map(|(file, position, why)| json::LogProblem { file, position: *position, message: why })
        .collect();
    out.result(&json::LogVerification { segments, batches, records, problems: items }, |out| {
        lines.for_each(|line| out.line(&line));
        let advice = if problems.is_empty() || has_backup_object {
            ""
        } else {
            " Stop the node and run `ottla repair` to repair its logs."
        };
        out.line(&format!(
            "Checked {} in {}: {}.{advice}",
            counted(records, "record"),
            counted(segments, "segment"),
            counted(problems.len(), "problem")
        ));
    });
    Ok(())
}

struct Scan<'a> {
    context: &'a Context<'a>,
    action: &'a Action,
    progress: Option<Progress>,
    total_bytes: u64,
    done_bytes: u64,
    batches: usize,
    records: usize,
    /// The lowest offset that the next batch of this log may have.
    next_offset: Offset,
    /// The file, the position and the reason.
    problems: Vec<(String, u64, String)>,
    buffer: Vec<u8>,
    has_backup_object: bool,
}

impl Scan<'_> {
    fn segment(&mut self, path: &Path, stdout: &mut dyn Write) -> io::Result<()> {
        let (file, is_json) = (path.display().to_string(), self.context.out.is_json());
        let mut reader = match SegmentReader::open(&*self.context.env.disk, path) {
            Ok(reader) => reader,
            Err(error) => {
                self.problems.push((file, 0, error.to_string()));
                return Ok(());
            }
        };
        if matches!(self.action, Action::Dump { .. }) && !is_json {
            writeln!(stdout, "{}", escaped(&file))?;
        }
        let (opened, mut head) = (self.context.env.disk.open(path, OpenMode::Read), [0; 8]);
        if opened.and_then(|it| it.read_at(0, &mut head)).is_ok() && dump::is_backup_object(&head) {
            self.has_backup_object = true;
            return self.backup_object(path, &file, stdout);
        }
        self.next_offset = self.next_offset.max(base_offset(path).unwrap_or(0));
        loop {
            let position = reader.position();
            let batch = reader.next_batch().map_err(|why| self.problems.push((file.clone(), position, why)));
            let Ok(Some(batch)) = batch else { return Ok(()) };
            self.batch(&batch, &file, position, stdout)?;
        }
    }

    /// Prints the header, and then the batches of a data object. Their positions count from the start of its body.
    fn backup_object(&mut self, path: &Path, file: &str, stdout: &mut dyn Write) -> io::Result<()> {
        let bytes =
            read_file(&*self.context.env.disk, path, dump::OBJECT_BYTES_MAX).map_err(|it| it.to_string());
        let object =
            match bytes.and_then(|it| dump::decode(file, it.into()).map_err(|error| error.to_string())) {
                Ok(object) => object,
                Err(why) => {
                    self.problems.push((file.to_owned(), 0, why));
                    return Ok(());
                }
            };
        if matches!(self.action, Action::Dump { .. }) {
            let header = json_value(&object);
            let text = if self.context.out.is_json() { header.to_string() } else { format!("{header:#}") };
            text.lines().try_for_each(|line| writeln!(stdout, "{}", json_escaped(line.to_owned())))?;
        }
        let Dump::Data { chunks } = object else { return Ok(()) };
        for chunk in chunks {
            let (entry, mut position) = (&chunk.entry, u64::from(chunk.entry.chunk.position));
            self.problems.extend(chunk.error.map(|why| (file.to_owned(), position, why)));
            if matches!(self.action, Action::Dump { .. }) && !self.context.out.is_json() {
                writeln!(stdout, "{}-{}", escaped(&entry.topic), entry.partition)?;
            }
            self.next_offset = 0;
            for batch in batches(&chunk.batches).map_while(Result::ok) {
                self.batch(&batch, file, position, stdout)?;
                position += batch.bytes().len() as u64;
            }
        }
        Ok(())
    }

    fn batch(
        &mut self,
        batch: &Batch<'_>,
        file: &str,
        position: u64,
        stdout: &mut dyn Write,
    ) -> io::Result<()> {
        let mut records = Vec::new();
        let problem = self.check(batch, &mut records).err();
        self.problems.extend(problem.clone().map(|why| (file.to_owned(), position, why)));
        (self.batches, self.done_bytes) = (self.batches + 1, self.done_bytes + batch.bytes().len() as u64);
        self.progress.iter().for_each(|progress| progress.set(self.done_bytes, self.total_bytes));
        if !matches!(self.action, Action::Dump { .. }) {
            return Ok(());
        }
        let json = batch_json(batch, file, position, &records, problem);
        if self.context.out.is_json() {
            writeln!(stdout, "{}", json_line(&json))?;
        } else {
            let batch_keys = "base_offset last_offset count position size max_timestamp compression leader_epoch producer_id producer_epoch \
                              base_sequence transactional control crc error";
            writeln!(stdout, "{}", pairs(&json, batch_keys))?;
            records.iter().try_for_each(|record| {
                writeln!(stdout, "  {}", pairs(record, "offset timestamp control_type key value headers"))
            })?;
        }
        Ok(())
    }

    /// Checks the checksum, records and offsets of `batch`, and collects the records if they are to be printed.
    fn check(&mut self, batch: &Batch<'_>, printed: &mut Vec<Value>) -> Result<(), String> {
        let header = batch.header();
        let mut next = header.base_offset();
        for record in records(batch, &mut self.buffer)? {
            let record = record?;
            if record.offset < next || record.offset > header.last_offset() {
                return Err(format!(
                    "record offset {} is outside of {next} to {}",
                    record.offset,
                    header.last_offset()
                ));
            }
            (next, self.records) = (record.offset.saturating_add(1), self.records + 1);
            if matches!(self.action, Action::Dump { records: true, .. }) {
                let mut json = record_format::to_json(&record);
                if let (true, Some(&[_, _, high, low, ..])) = (header.is_control(), record.key) {
                    json.control_type =
                        Some(format!("{:?}", ControlType::from_number(i16::from_be_bytes([high, low]))));
                }
                printed.push(json_value(&json));
            }
        }
        let lowest = std::mem::replace(&mut self.next_offset, header.next_offset());
        if header.base_offset() < lowest {
            return Err(format!(
                "offsets go backwards: the batch starts at {}, expected at least {lowest}",
                header.base_offset()
            ));
        }
        Ok(())
    }
}

fn batch_json(
    batch: &Batch<'_>,
    file: &str,
    position: u64,
    records: &[Value],
    problem: Option<String>,
) -> Value {
    let header = batch.header();
    json_value(&json::Batch {
        base_offset: header.base_offset(),
        last_offset: header.last_offset(),
        count: header.records_count(),
        position,
        size: batch.bytes().len(),
        max_timestamp: header.max_timestamp(),
        compression: Codec::from_number(header.compression())
            .map(|codec| if codec == Codec::None { "none" } else { codec.name() }),
        leader_epoch: header.partition_leader_epoch(),
        producer_id: header.producer_id(),
        producer_epoch: header.producer_epoch(),
        base_sequence: header.base_sequence(),
        transactional: header.is_transactional(),
        control: header.is_control(),
        crc: header.crc(),
        error: problem,
        file,
        records,
    })
}

/// The fields of `json` that `keys` names, as `key=value`.
fn pairs(json: &Value, keys: &str) -> String {
    let fields = keys
        .split(' ')
        .filter_map(|key| Some((key, json.get(key).filter(|value| key != "error" || !value.is_null())?)));
    fields.map(|(key, value)| format!("{key}={}", json_line(value))).collect::<Vec<_>>().join(" ")
}
