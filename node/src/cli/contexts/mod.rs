//! `rollcall context`: saves the addresses, credentials and namespace of a cluster under a name.
//! `target` decides when a context applies.

mod file;

use std::path::{self, PathBuf};

use clap::{Args, Subcommand};
use http::Uri;
use rollcall_server::config::{Environment, table::ADDR_VARIABLE};
use rollcall_transport::{Access, AccessFiles, IdentityFiles};
use serde_json::{Value, json};

pub(super) use self::file::{Context, Contexts, config_directory, replace_file};
use super::{
    CliError,
    login::Store,
    output::{self, Format, Output},
    target::{self, CONTEXT_VARIABLE},
};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] = &[
    "rollcall context add local --addr http://127.0.0.1:7400,http://127.0.0.1:7410 --use",
    "rollcall context list",
    "rollcall context add n2 --addr http://127.0.0.1:7410 && rollcall context use n2",
    "rollcall context use --none",
    "rollcall context add shop --addr http://127.0.0.1:7400 -n shop && rollcall context show shop",
    "rollcall context add n3 --addr http://127.0.0.1:7420 && rollcall context remove n3",
];

#[derive(Debug, Subcommand)]
pub enum ContextCommand {
    /// Save a cluster's addresses, credentials and namespace under a name.
    ///
    /// Contexts are stored in `$XDG_CONFIG_HOME/rollcall/contexts.toml`, by default under
    /// `~/.config`. A context refers to the credential files, so they must stay in place.
    Add(Add),
    /// Select the context that commands use by default.
    ///
    /// --addr, --context, ROLLCALL_ADDR and ROLLCALL_CONTEXT take precedence over it.
    Use {
        /// Name of the context
        #[arg(required_unless_present = "none")]
        name: Option<String>,
        /// Stop using a context by default
        #[arg(long, conflicts_with = "name")]
        none: bool,
    },
    /// List the saved contexts.
    List(Output),
    /// Show a context.
    Show {
        /// Name of the context [default: ROLLCALL_CONTEXT, or else the current context]
        name: Option<String>,
        #[command(flatten)]
        output: Output,
    },
    /// Remove a context and its sign-in, but not the files that you gave it.
    Remove {
        /// Name of the context
        name: String,
    },
}

/// Arguments of `rollcall context add`.
#[derive(Debug, Args)]
pub struct Add {
    /// Name of the context
    #[arg(value_parser = name)]
    name: String,
    /// Comma-separated API addresses of the cluster's nodes
    #[arg(long, value_name = "URL,...", value_delimiter = ',', required = true, value_parser = address)]
    addr: Vec<String>,
    /// Namespace that commands use unless they are given another
    #[arg(short, long)]
    namespace: Option<String>,
    /// PEM file with the CA certificates to trust for https:// addresses [default: system roots]
    #[arg(long, value_name = "PATH")]
    ca: Option<PathBuf>,
    /// PEM file with the client certificate
    #[arg(long, value_name = "PATH", requires = "key")]
    cert: Option<PathBuf>,
    /// PEM file with the client certificate's private key
    #[arg(long, value_name = "PATH", requires = "cert")]
    key: Option<PathBuf>,
    /// File containing the access token
    #[arg(long, value_name = "PATH")]
    token_file: Option<PathBuf>,
    /// Also make this the current context
    #[arg(long = "use")]
    select: bool,
    /// Replace an existing context with the same name
    #[arg(long)]
    overwrite: bool,
}

impl ContextCommand {
    pub(super) async fn run(self) -> Result<(), CliError> {
        match self {
            Self::Add(add) => add.run().await,
            Self::Use { name, none: _ } => select(name),
            Self::List(output) => list(output.output),
            Self::Show { name, output } => show(name, output.output),
            Self::Remove { name } => remove(&name).await,
        }
    }
}

impl Add {
    async fn run(self) -> Result<(), CliError> {
        self.addr.iter().try_for_each(|address| target::refuse_secrets(address))?;
        let absolute = |given: Option<PathBuf>| given.map(path::absolute).transpose();
        let context = Context {
            addr: target::addresses(self.addr.iter().map(String::as_str)),
            namespace: self.namespace,
            ca: absolute(self.ca)?,
            cert: absolute(self.cert)?,
            key: absolute(self.key)?,
            token_file: absolute(self.token_file)?,
        };
        check_files(context.clone())?;
        let name = self.name;
        replace(&name, |saved| {
            if saved.contexts.insert(name.clone(), context).is_some() && !self.overwrite {
                return Err(CliError::Usage(format!("the context `{name}` exists: --overwrite replaces it")));
            }
            if self.select {
                saved.current = Some(name.clone());
            }
            Ok(())
        })
        .await?;
        if self.select {
            return report_current(Some(&name));
        }
        Ok(output::print_line(&format!(
            "saved the context {name}: select it with `rollcall context use {name}`"
        ))?)
    }
}

/// Applies a `change` that replaces or removes the context `name`, and deletes that context's
/// sign-in unless it is still in use.
async fn replace(
    name: &str,
    change: impl FnOnce(&mut Contexts) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let mut unused = None;
    Contexts::update(|saved| {
        let previous = saved.contexts.get(name).and_then(|context| context.token_file.clone());
        change(saved)?;
        if saved.contexts.values().all(|context| context.token_file != previous) {
            unused = previous.as_deref().and_then(Store::of_token_file);
        }
        Ok(())
    })?;
    if let Some(store) = unused {
        store.delete().await?;
        output::print_stderr(&format!("rollcall: deleted the sign-in of the context {name}"));
    }
    Ok(())
}

/// Loads the context's files, so that a mistake is reported now and not by a later command.
fn check_files(context: Context) -> Result<(), CliError> {
    let Context { ca, cert, key, token_file: token, .. } = context;
    if let Some(path) =
        [&ca, &cert, &key, &token].into_iter().flatten().find(|it| it.exists() && !it.is_file())
    {
        return Err(CliError::Usage(format!("{} is not a regular file", path.display())));
    }
    let identity = cert.zip(key).map(|(certificate, key)| IdentityFiles { certificate, key });
    let loaded = Access::load(AccessFiles { ca, identity, token });
    loaded.map(drop).map_err(|error| CliError::Usage(error.to_string()))
}

fn select(name: Option<String>) -> Result<(), CliError> {
    Contexts::update(|saved| {
        if let Some(name) = &name {
            saved.get(name)?;
        }
        saved.current.clone_from(&name);
        Ok(())
    })?;
    report_current(name.as_deref())
}

fn report_current(name: Option<&str>) -> Result<(), CliError> {
    output::print_line(
        &name.map_or("no context is current".to_owned(), |it| format!("the current context is {it}")),
    )?;
    warn_if_overridden();
    Ok(())
}

fn warn_if_overridden() {
    let environment = Environment::of_process();
    for variable in [ADDR_VARIABLE, CONTEXT_VARIABLE] {
        if environment.variable(variable).is_some() {
            output::print_stderr(&format!("rollcall: {variable} is set, and overrides the current context"));
        }
    }
}

async fn remove(name: &str) -> Result<(), CliError> {
    replace(name, |saved| {
        saved.get(name)?;
        saved.contexts.remove(name);
        saved.current.take_if(|current| current == name);
        Ok(())
    })
    .await?;
    Ok(output::print_line(&format!("removed the context {name}"))?)
}

fn list(form: Format) -> Result<(), CliError> {
    let saved = Contexts::saved()?;
    match form {
        Format::Json => {
            let contexts: Vec<Value> =
                saved.contexts.iter().map(|(name, it)| as_json(saved, name, it)).collect();
            output::print_json(&json!({ "contexts": contexts }))?;
        }
        Format::Text => {
            let rows = saved.contexts.iter().map(|(name, context)| {
                let mark = if saved.current.as_ref() == Some(name) { "*" } else { "" };
                let namespace = context.namespace.clone().unwrap_or_default();
                [name.clone(), mark.to_owned(), context.addr.join(","), namespace]
            });
            output::print(&output::table(["name", "current", "addresses", "namespace"], rows))?;
            warn_if_overridden();
        }
    }
    Ok(())
}

fn show(name: Option<String>, form: Format) -> Result<(), CliError> {
    let saved = Contexts::saved()?;
    let from_variable = || Environment::of_process().variable(CONTEXT_VARIABLE).map(str::to_owned);
    let Some(name) = name.or_else(from_variable).or_else(|| saved.current.clone()) else {
        let message = "no context is current: name one, or select one with `rollcall context use NAME`";
        return Err(CliError::Usage(message.to_owned()));
    };
    let context = saved.get(&name)?;
    let shown = |path: &Option<PathBuf>| path.as_ref().map(|it| it.display().to_string()).unwrap_or_default();
    match form {
        Format::Json => output::print_json(&as_json(saved, &name, context))?,
        Format::Text => output::print(&output::facts([
            ("name", name),
            ("addresses", context.addr.join(",")),
            ("namespace", context.namespace.clone().unwrap_or_default()),
            ("ca", shown(&context.ca)),
            ("cert", shown(&context.cert)),
            ("key", shown(&context.key)),
            ("token file", shown(&context.token_file)),
        ]))?,
    }
    Ok(())
}

fn as_json(saved: &Contexts, name: &str, context: &Context) -> Value {
    let mut value = json!(context);
    value["name"] = name.into();
    value["current"] = (saved.current.as_deref() == Some(name)).into();
    value
}

fn name(text: &str) -> Result<String, &'static str> {
    let is_plain = text.chars().all(|c| c.is_alphanumeric() || "-_.@/".contains(c));
    is_plain.then(|| text.to_owned()).ok_or("use only letters, digits, `-`, `_`, `.`, `@` and `/`")
}

fn address(text: &str) -> Result<String, &'static str> {
    let is_valid =
        |uri: Uri| uri.host().is_some() && matches!(uri.scheme_str(), None | Some("http" | "https"));
    let is_valid = text.trim().parse().is_ok_and(is_valid);
    is_valid.then(|| text.to_owned()).ok_or("expected a URL such as https://host:7400")
}
