//! `rollcall enrol passwords`: enrols devices on their behalf, with keys that passwords determine.
//!
//! Like a device, it needs only an enrolment token and the device port, so it can run in a factory. The
//! passwords are saved first, and repeating an enrolment is harmless, so no failure can lose a password.

use std::{
    cell::{Cell, RefCell},
    collections::HashSet,
    fmt::Display,
    fs::{self, File},
    io,
    os::unix::fs::{MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Args;
use futures::future::{join_all, try_join_all};
use rollcall_proto::device::{EnrolRequest, device_service_client::DeviceServiceClient};
use rollcall_server::limits::{DEVICE_STREAMS, NAME_BYTES};
use rollcall_transport::{
    Access, AccessFiles, AuthorizedChannel, DevicePassword, read_text, read_text_up_to, token_in,
};
use rustix::fs::{FlockOperation, flock};
use tempfile::NamedTempFile;
use tonic::{Code, Status};

use crate::cli::{CliError, Exit, client::connect, devices::cell, output, progress};

/// Enough concurrent requests to share Raft's disk writes, and few enough not to delay other changes.
const CONNECTIONS: usize = 16;
/// How long one enrolment may take. A node without a leader reports that sooner.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// The retries of one enrolment, whose growing delays add up to 7 s and so outlast an election.
const RETRIES: u32 = 8;
const BACKOFF_STEP: Duration = Duration::from_millis(250);
/// The size limit of both files, enough for the million keys that a cluster holds.
const FILE_BYTES: u64 = 512 * 1024 * 1024;
const HEADER: [&str; 2] = ["device_id", "password"];

/// Arguments of `rollcall enrol passwords`.
#[derive(Debug, Args)]
pub struct Passwords {
    /// File with one device id per line, such as a CSV file with only the column `device_id`
    #[arg(value_name = "FILE")]
    ids: PathBuf,
    /// File with a token from `rollcall enrol token` that covers these ids
    #[arg(long, value_name = "PATH")]
    enrol_token_file: PathBuf,
    /// CSV file for the passwords, readable only by its owner. If it exists, its passwords are kept
    #[arg(long, value_name = "PATH")]
    out: PathBuf,
    /// Address of a node's device port, such as https://n1.example.com:7401
    #[arg(long, value_name = "URL")]
    server: String,
    /// PEM file with the CA of the node's certificate [default: the system's CAs]
    #[arg(long, value_name = "PATH")]
    ca: Option<PathBuf>,
    /// Namespace that the token was issued for
    #[arg(short, long, default_value = "default")]
    namespace: String,
}

impl Passwords {
    pub(super) async fn run(self) -> Result<(), CliError> {
        if self.namespace.contains('/') {
            return Err(CliError::Usage("--namespace: enrolled devices cannot have a `/` in it".to_owned()));
        }
        let text = read_text_up_to(&self.ids, FILE_BYTES).map_err(|error| unusable(&self.ids, error))?;
        let ids = parse_ids(&text).map_err(|problem| unusable(&self.ids, problem))?;
        let token =
            read_text(&self.enrol_token_file).map_err(|error| unusable(&self.enrol_token_file, error))?;
        let token =
            token_in(token.as_bytes()).map_err(|problem| unusable(&self.enrol_token_file, problem))?;
        let access = Access::load(AccessFiles { ca: self.ca.clone(), ..AccessFiles::default() });
        let access = access.map_err(|error| CliError::Usage(format!("--ca: {error}")))?;
        let connecting = (0..ids.len().min(CONNECTIONS)).map(|_| connect(&self.server, &access));
        let channels = try_join_all(connecting).await?;
        let passwords = self.saved_passwords(&ids)?;
        self.enrol_all(&channels, token, &passwords).await?;
        Ok(output::print_line(&format!(
            "enrolled {0} of {0}; the passwords are in {1}",
            ids.len(),
            self.out.display()
        ))?)
    }

    /// Returns the passwords of `ids`, after adding the missing ones to the output file.
    fn saved_passwords(&self, ids: &[String]) -> Result<Vec<DevicePassword>, CliError> {
        let unwritable = |error| CliError::Io(format!("cannot write {}: {error}", self.out.display()));
        let (path, _lock) = lock(&self.out).map_err(unwritable)?;
        let text = read_text_up_to(&path, FILE_BYTES).map_err(|error| unusable(&self.out, error))?;
        let mut passwords =
            parse_passwords(&text, &self.namespace).map_err(|problem| unusable(&self.out, problem))?;
        let known: HashSet<_> = passwords.iter().map(|password| password.device_id.clone()).collect();
        passwords.extend(ids.iter().filter(|id| !known.contains(*id)).map(|id| DevicePassword {
            namespace: self.namespace.clone(),
            device_id: id.clone(),
            secret: rand::random(),
        }));
        save(&path, &passwords).map_err(unwritable)?;
        let wanted: HashSet<_> = ids.iter().map(String::as_str).collect();
        passwords.retain(|password| wanted.contains(password.device_id.as_str()));
        Ok(passwords)
    }

    /// Enrols `passwords` concurrently. After a failure, it only waits for the requests in flight.
    async fn enrol_all(
        &self,
        channels: &[AuthorizedChannel],
        token: &str,
        passwords: &[DevicePassword],
    ) -> Result<(), CliError> {
        let bar = progress::devices(passwords.len() as u64);
        let next = Cell::new(0);
        let failure = RefCell::new(None);
        let work = async |channel: &AuthorizedChannel| {
            while let Some(password) = passwords.get(next.replace(next.get() + 1)) {
                match enrol(channel, token, password).await {
                    Ok(()) => bar.inc(1),
                    Err(status) => {
                        next.set(passwords.len());
                        failure.borrow_mut().get_or_insert((password.device_id.clone(), status));
                    }
                }
            }
        };
        let workers = channels.iter().cycle().take(channels.len() * DEVICE_STREAMS as usize);
        join_all(workers.map(|channel| Box::pin(work(channel)))).await;
        let enrolled = bar.position();
        bar.finish_and_clear();
        let Some((device_id, status)) = failure.into_inner() else { return Ok(()) };
        let (cause, exit) = match status.code() {
            Code::Unimplemented => ("--server is not the device port of a node".to_owned(), Exit::Usage),
            _ => (status.message().to_owned(), CliError::from(status).exit()),
        };
        Err(CliError::Local(
            exit,
            format!(
                "cannot enrol {device_id}: {cause}\n  Enrolled {enrolled} of {}. Keep {}, and run the command again to continue.",
                passwords.len(),
                self.out.display()
            ),
        ))
    }
}

/// Retries after a lost connection or leader. The first is routine: a node closes a connection that attaches
/// no device within `attach_timeout`.
async fn enrol(channel: &AuthorizedChannel, token: &str, password: &DevicePassword) -> Result<(), Status> {
    let is_temporary =
        |code| matches!(code, Code::Unknown | Code::Unavailable | Code::Cancelled | Code::Internal);
    for retry in 0..RETRIES {
        match enrol_once(channel, token, password).await {
            Err(status) if is_temporary(status.code()) => tokio::time::sleep(BACKOFF_STEP * retry).await,
            result => return result,
        }
    }
    enrol_once(channel, token, password).await
}

async fn enrol_once(
    channel: &AuthorizedChannel,
    token: &str,
    password: &DevicePassword,
) -> Result<(), Status> {
    let mut request = tonic::Request::new(EnrolRequest {
        token: token.to_owned(),
        namespace: password.namespace.clone(),
        device_id: password.device_id.clone(),
        public_key: password.public_key().into(),
    });
    request.set_timeout(REQUEST_TIMEOUT);
    DeviceServiceClient::new(channel.clone()).enrol(request).await.map(drop)
}

fn unusable(path: &Path, problem: impl Display) -> CliError {
    CliError::Usage(format!("cannot use {}: {problem}", path.display()))
}

fn parse_ids(text: &str) -> Result<Vec<String>, String> {
    let mut seen = HashSet::new();
    let mut ids = Vec::new();
    let mut reader = csv::ReaderBuilder::new().has_headers(false).flexible(true).from_reader(text.as_bytes());
    for (row, record) in (1..).zip(reader.records()) {
        let record = record.map_err(|error| error.to_string())?;
        let id = cell::read(record.get(0).unwrap_or_default().trim());
        if record.len() > 1 || id.contains([';', '\t']) {
            return Err(format!("row {row} has several columns: keep only the device ids"));
        }
        if id.is_empty() || (row == 1 && id.eq_ignore_ascii_case(HEADER[0])) {
            continue;
        }
        if id.len() > NAME_BYTES || id.contains(char::is_control) {
            return Err(format!("row {row}: an id has at most {NAME_BYTES} bytes and no control characters"));
        }
        // The file cannot mark such an ID as text, because devices are flashed with its cells as they are.
        if cell::has_formula(&id) {
            return Err(format!(
                "row {row}: a spreadsheet would run {id} as a formula: choose an id that does not start with \
                 `=`, `+`, `-` or `@`, or one with only digits after its sign"
            ));
        }
        if !seen.insert(id.clone()) {
            return Err(format!("row {row}: {id} is listed twice"));
        }
        ids.push(id);
    }
    if ids.is_empty() { Err("it lists no device ids".to_owned()) } else { Ok(ids) }
}

/// Parses the output of an earlier run. Anything else is refused, because the file will be replaced.
fn parse_passwords(text: &str, namespace: &str) -> Result<Vec<DevicePassword>, String> {
    let mut reader = csv::Reader::from_reader(text.as_bytes());
    if !text.is_empty() && !reader.headers().is_ok_and(|header| header.iter().eq(HEADER)) {
        return Err("it exists, and is not a file of passwords".to_owned());
    }
    let parse = |row: csv::StringRecord| {
        let password = DevicePassword::parse(row.get(1)?)?;
        let is_of_device = password.device_id == row.get(0)? || password.device_id == cell::read(row.get(0)?);
        (password.namespace == namespace && is_of_device).then_some(password)
    };
    let rows = (2..).zip(reader.records()).map(|(line, row)| {
        row.ok().and_then(parse).ok_or_else(|| {
            format!("line {line} is not a password of that device in the namespace {namespace}")
        })
    });
    rows.collect()
}

/// Creates the file if necessary, and locks it against other runs until the returned handle is dropped.
/// Also returns its path without symbolic links.
fn lock(path: &Path) -> io::Result<(PathBuf, File)> {
    loop {
        let file = File::options().read(true).append(true).create(true).mode(0o600).open(path)?;
        let locked = file.metadata()?;
        if !locked.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        flock(&file, FlockOperation::LockExclusive)?;
        // The run that held the lock may have replaced the file.
        if File::open(path)?.metadata()?.ino() == locked.ino() {
            return Ok((fs::canonicalize(path)?, file));
        }
    }
}

/// Replaces the file at the absolute `path` atomically and durably. Only its owner can read a temporary
/// file.
fn save(path: &Path, passwords: &[DevicePassword]) -> io::Result<()> {
    let directory = path.parent().unwrap_or(path);
    let mut writer = csv::Writer::from_writer(NamedTempFile::new_in(directory)?);
    writer.write_record(HEADER)?;
    for password in passwords {
        // `parse_ids` refuses formulas, but a file from version 0.3 may have them.
        let id = &password.device_id;
        let id = if cell::has_formula(id) { cell::write(id) } else { id.clone() };
        writer.write_record([id, password.encode()])?;
    }
    let file = writer.into_inner().map_err(csv::IntoInnerError::into_error)?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    fn writing_to(out: PathBuf) -> Passwords {
        let (ids, enrol_token_file, server) = Default::default();
        Passwords { ids, enrol_token_file, out, server, ca: None, namespace: "default".to_owned() }
    }

    fn row(password: &DevicePassword) -> String {
        format!("{},{}", password.device_id, password.encode())
    }

    #[test]
    fn concurrent_runs_keep_all_passwords() {
        let directory = tempfile::tempdir().unwrap();
        let command = &writing_to(directory.path().join("passwords.csv"));
        let mut issued: Vec<_> = thread::scope(|scope| {
            let run = |number| row(&command.saved_passwords(&[format!("m-{number}")]).unwrap()[0]);
            let runs: Vec<_> = (0..16).map(|number| scope.spawn(move || run(number))).collect();
            runs.into_iter().map(|run| run.join().unwrap()).collect()
        });
        let text = fs::read_to_string(&command.out).unwrap();
        let mut saved: Vec<_> = text.lines().skip(1).collect();
        issued.sort_unstable();
        saved.sort_unstable();
        assert_eq!(saved, issued);
    }

    #[test]
    fn file_has_exact_ids_and_no_formula() {
        let directory = tempfile::tempdir().unwrap();
        let command = writing_to(directory.path().join("passwords.csv"));
        let [phone, formula] = ["+15555550100", "=1+1"].map(|id| {
            row(&DevicePassword { namespace: "default".into(), device_id: id.into(), secret: [7; 16] })
        });
        fs::write(&command.out, format!("device_id,password\n'{phone}\n'{formula}\n")).unwrap();
        let ids = parse_ids("+15555550100\n-7\n't Hooft\n").unwrap();
        command.saved_passwords(&ids).unwrap();
        let again = command.saved_passwords(&ids).unwrap();
        let expected =
            format!("device_id,password\n{phone}\n'{formula}\n{}\n{}\n", row(&again[1]), row(&again[2]));
        assert_eq!(fs::read_to_string(&command.out).unwrap(), expected);
        for id in ["=1+1", "+1+A1", "@SUM(A1)", "-", "a|=1", "＝1"] {
            assert!(parse_ids(id).is_err_and(|problem| problem.contains("formula")), "{id}");
        }
    }
}
