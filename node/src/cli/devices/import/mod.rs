//! `rollcall devices import`: creates and updates device records from a CSV or JSON file.
//!
//! The changes are planned by [`device_files`], and applied only if no row has an error.

mod existing;

use std::{
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};

use clap::Args;
use rollcall_proto::{
    api::{
        ImportChange, ImportError, PlanDeviceImportRequest, PlanDeviceImportResponse, WhoAmIResponse,
        import_change, registry_service_client::RegistryServiceClient,
    },
    control::escape,
};
use rollcall_server::{
    device_files::{self, DeviceFile, Planner},
    limits::{DEVICE_FILE_BYTES, DEVICE_FILE_ROWS},
};
use serde_json::{Value, json};

use super::{
    Client, Common,
    batch::{Batch, Change, Mode, Request, with_retries},
    origin,
};
use crate::cli::blocking::Blocking;
use crate::cli::{
    CliError,
    limits::{IMPORT_BYTES, IMPORT_ERRORS_SHOWN},
    output::{self, Format},
    permissions, progress,
};

/// Arguments of `rollcall devices import`.
#[derive(Debug, Args)]
pub struct Import {
    /// CSV or JSON file, or - for stdin
    file: PathBuf,
    /// Validate the file and print the changes without applying them
    #[arg(long)]
    dry_run: bool,
    /// Skip this column or JSON field (repeatable)
    #[arg(long = "ignore-column", value_name = "NAME")]
    ignored: Vec<String>,
    /// Encoding of a file without a byte-order mark, such as windows-1252 or gbk [default: UTF-8]
    #[arg(long, value_name = "NAME", value_parser = |name: &str| device_files::encoding(name).map(|_| name.to_owned()))]
    encoding: Option<String>,
    /// Treat cells that a spreadsheet has reformatted, such as 1.10 to 1.1, as unedited instead of
    /// refusing their rows
    #[arg(long)]
    skip_reformatted: bool,
    #[command(flatten)]
    common: Common,
}

impl Import {
    pub(super) async fn run(self) -> Result<(), CliError> {
        let (request, file) = self.read().await?;
        let channel = self.common.nodes.connect().await?;
        let caller = permissions::who_am_i(channel.clone()).await?;
        let mut client = RegistryServiceClient::new(channel).max_decoding_message_size(IMPORT_BYTES as usize);
        let plan = self.plan(&mut client, &caller, request, file).await?;
        plan.notes.iter().for_each(|note| output::print_stderr(&format!("rollcall: {}", escape(note))));
        if !plan.errors.is_empty() {
            return Err(self.report(&plan.errors)?);
        }
        let changes = plan.changes.into_iter().filter_map(change).collect();
        let batch = Batch { changes, unchanged: plan.unchanged as usize, ..Batch::default() };
        batch.run(&client, Mode::of_flag(self.dry_run), self.common.form()).await
    }

    async fn read(&self) -> Result<(PlanDeviceImportRequest, DeviceFile), CliError> {
        let path = self.file.clone();
        let mut request = PlanDeviceImportRequest {
            namespace: self.common.namespace.clone(),
            encoding: self.encoding.clone().unwrap_or_default(),
            ignored_columns: self.ignored.clone(),
            skip_reformatted: self.skip_reformatted,
            ..PlanDeviceImportRequest::default()
        };
        let parsed = progress::blocking(move || {
            request.file = read(&path)?.into();
            DeviceFile::parse(&request, usize::MAX).map(|file| (request, file))
        });
        parsed
            .await?
            .map_err(|problem| CliError::Usage(format!("{}: {}", self.file.display(), escape(&problem))))
    }

    /// Plans the import here, which works with files of any size. If the caller
    /// is limited to some groups, only a node can check the rows against the devices of the others.
    async fn plan(
        &self,
        client: &mut Client,
        caller: &WhoAmIResponse,
        request: PlanDeviceImportRequest,
        file: DeviceFile,
    ) -> Result<PlanDeviceImportResponse, CliError> {
        let namespace = &self.common.namespace;
        let has = |verb| !permissions::groups_with(caller, verb, namespace).is_empty();
        let has_for_all = |verb| permissions::may(caller, verb, namespace, None);
        if has("read") && has("administer") && !(has_for_all("read") && has_for_all("administer")) {
            let fits = request.file.len() <= DEVICE_FILE_BYTES && file.device_ids().len() <= DEVICE_FILE_ROWS;
            if fits {
                return Ok(with_retries(async || client.plan_device_import(request.clone()).await)
                    .await?
                    .into_inner());
            }
            output::print_stderr(
                "rollcall: the file is too large to check in advance whether an id belongs to another group",
            );
        }
        let existing = existing::read(client, caller, namespace, &file).await?;
        let origin = origin(client, namespace).await?;
        let check_permission =
            |_: &str, groups: &[String]| permissions::check_device(caller, namespace, groups);
        Ok(Planner { namespace, origin, existing: &existing, check_permission }.plan(file))
    }

    /// Returns the error that lists the invalid rows. With JSON output, also prints all of them.
    fn report(&self, errors: &[ImportError]) -> Result<CliError, CliError> {
        if self.common.form() == Format::Json {
            let errors = errors.iter().map(|error| json!({ "row": error.row, "message": error.message }));
            output::print_json(&json!({ "errors": Value::from_iter(errors) }))?;
        }
        let mut lines =
            vec![format!("{}: nothing was changed (invalid rows: {})", self.file.display(), errors.len())];
        let shown = errors.iter().take(IMPORT_ERRORS_SHOWN);
        lines.extend(shown.map(|error| format!("row {}: {}", error.row, escape(&error.message))));
        if errors.len() > IMPORT_ERRORS_SHOWN {
            lines.push("hint: --output json lists all errors".to_owned());
        }
        if errors.iter().any(|error| error.reformatted) {
            lines.push(
                "hint: --skip-reformatted keeps the previous values of such cells; if you did mean a change, \
                 make it with `rollcall devices label`".to_owned(),
            );
        }
        Ok(CliError::Usage(lines.join("\n  ")))
    }
}

fn change(planned: ImportChange) -> Option<Change> {
    let (device_id, kind, request) = match planned.request? {
        import_change::Request::Create(create) => {
            (create.device_id.clone(), "created", Request::Create(create))
        }
        import_change::Request::Update(update) => {
            let kind = if planned.detail.is_empty() { "registered" } else { "updated" };
            (update.device_id.clone(), kind, Request::Update(update))
        }
    };
    Some(Change { device_id, row: Some(planned.row as usize), kind, detail: planned.detail, request })
}

/// Reads the file at `path`, or stdin for `-`.
fn read(path: &Path) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let mut read_from = |source: &mut dyn Read| source.take(IMPORT_BYTES + 1).read_to_end(&mut bytes);
    let read = if path == Path::new("-") {
        read_from(&mut Blocking(io::stdin()))
    } else {
        File::open(path).and_then(|mut file| read_from(&mut file))
    };
    if read.map_err(|error| error.to_string())? as u64 > IMPORT_BYTES {
        return Err(format!("the file is larger than {IMPORT_BYTES} bytes: split it"));
    }
    Ok(bytes)
}
