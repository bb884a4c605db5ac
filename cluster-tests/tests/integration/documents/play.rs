//! Runs a code block from the documentation in a scratch directory, as a reader would.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    os::unix::fs::{PermissionsExt, symlink},
    path::Path,
    time::Duration,
};

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{binaries, not_run, path_with, python_with, require_node_js, tool};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::Command;

use super::{ROOT, blocks::Block};

const TIMEOUT: Duration = Duration::from_secs(120);
/// Programs that blocks of any kind may use, although a base system lacks them.
const OPTIONAL_PROGRAMS: [&str; 3] = ["curl", "openssl", "python3"];
/// The subdirectory for scripts that stand in for tools, or wrap them.
const STAND_INS_DIR: &str = "played";
/// Stands in for `kubectl` and `helm`: runs the command after `--` locally, and ignores all others.
const KUBERNETES: &str = "#!/bin/sh
while [ $# -gt 0 ] && [ \"$1\" != -- ]; do shift; done
[ $# -eq 0 ] || { shift; exec \"$@\"; }
";

/// Where Debian installs the sources of Go libraries.
const GO_LIBRARIES: &str = "/usr/share/gocode";

/// Maps strings in a block, such as addresses, to their replacements.
pub(crate) type Meaning = BTreeMap<String, String>;

fn substitute(text: &str, meaning: &Meaning) -> String {
    // Replace longer strings first, because a shorter one may be a part of them.
    let mut names: Vec<_> = meaning.iter().collect();
    names.sort_by_key(|(name, _)| std::cmp::Reverse(name.len()));
    names.iter().fold(text.to_owned(), |text, (name, value)| text.replace(name.as_str(), value))
}

/// Runs a block with the binaries under test on `PATH`, then kills any processes that it left behind.
/// Prompts receive "yes". The block's output is written to `directory/output`. Returns false if the
/// block was skipped because a tool is missing.
pub(crate) async fn run(
    block: &Block,
    how: &str,
    meaning: &Meaning,
    directory: &Path,
) -> anyhow::Result<bool> {
    let (place, text) = (&block.place, substitute(&block.text, meaning));
    let path = path(directory).await?;
    if let Some(missing) = set_up_tools(how, directory).await?.or(set_up_programs(&text, directory).await?) {
        not_run(format!("{place} requires {missing}"));
        return Ok(false);
    }
    let mut command = Command::new("bash");
    command.args(["-euo", "pipefail", "-c", &text]);
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("ROLLCALL_")) {
        command.env_remove(name);
    }
    if let Some(addr) = meaning.get("http://127.0.0.1:7400") {
        command.env("ROLLCALL_ADDR", addr);
    }
    command.env("XDG_CONFIG_HOME", directory.join("config"));
    let (log, answers) = (directory.join("output"), directory.join("answers"));
    fs::write(&answers, "yes\n")?;
    let output = File::create(&log)?;
    // Capture the output in a file, because a background process would keep a pipe open.
    command.current_dir(directory).env("PATH", path).process_group(0).kill_on_drop(true);
    command.stdin(File::open(answers)?).stdout(output.try_clone()?).stderr(output);
    let mut child = command.spawn().with_context(|| place.clone())?;
    let group = child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
    let ended = tokio::time::timeout(TIMEOUT, child.wait()).await;
    if let Some(group) = group {
        // The process group may already be empty.
        kill_process_group(group, Signal::KILL).ok();
    }
    let printed = fs::read_to_string(&log)?;
    let status = ended.with_context(|| format!("{place} timed out:\n{text}\n{printed}"))??;
    ensure!(status.success(), "{place} failed with {status}:\n{text}\n{printed}");
    println!("{place}: ran");
    Ok(true)
}

/// Makes the tools for the marker `how` available in `directory`. Returns the name of a missing tool.
pub(crate) async fn set_up_tools(how: &str, directory: &Path) -> anyhow::Result<Option<&'static str>> {
    fs::create_dir_all(directory.join(STAND_INS_DIR))?;
    Ok(match how.split(' ').next().unwrap_or_default() {
        "python" if !with_python(directory).await? => {
            Some("python with grpcio, grpcio-status and grpcio-tools")
        }
        "grpcurl" if !link_tools(directory, &["grpcurl"])? => Some("grpcurl"),
        "node" if !with_packages(directory)? => Some("Node.js 20"),
        "go" if !with_go(directory)? => Some("Go with protoc and Debian's gRPC packages (see .ci/run)"),
        "java" if !with_java(directory).await? => Some("JDK 17"),
        _ => None,
    })
}

/// Makes the optional programs that `text` uses available in `directory`. Returns the name of a missing
/// one.
async fn set_up_programs(text: &str, directory: &Path) -> anyhow::Result<Option<&'static str>> {
    let uses = |name: &&str| text.split(|letter: char| !letter.is_alphanumeric()).any(|word| word == *name);
    for name in OPTIONAL_PROGRAMS.into_iter().filter(uses) {
        if !link_tools(directory, &[name])? {
            return Ok(Some(name));
        }
    }
    let needs_json = uses(&"curl") && text.contains("--json");
    let is_old = needs_json && !succeeds("curl", &["--json", "", "--version"]).await;
    Ok(is_old.then_some("curl 7.82"))
}

/// Returns a `PATH` with the binaries under test, the stand-ins and the system's directories, in
/// that order.
async fn path(directory: &Path) -> anyhow::Result<String> {
    let stand_ins = directory.join(STAND_INS_DIR);
    fs::create_dir_all(&stand_ins)?;
    for name in ["kubectl", "helm"] {
        write_script(directory, name, KUBERNETES)?;
    }
    let programs =
        binaries().await?.rollcall.parent().context("binary path should have a parent directory")?;
    let system_path = std::env::var("PATH").unwrap_or_default();
    Ok(format!("{}:{}:{system_path}", programs.display(), stand_ins.display()))
}

fn write_script(directory: &Path, name: &str, script: &str) -> anyhow::Result<()> {
    let program = directory.join(STAND_INS_DIR).join(name);
    fs::write(&program, script)?;
    Ok(fs::set_permissions(&program, fs::Permissions::from_mode(0o755))?)
}

/// Links a top-level directory of the repository into `directory`.
fn link_source(directory: &Path, name: &str) -> anyhow::Result<()> {
    let link = directory.join(name);
    if !link.exists() {
        symlink(format!("{ROOT}/{name}"), link)?;
    }
    Ok(())
}

/// Puts tools on the `PATH` of the blocks that run in `directory`. Returns false if one is missing.
fn link_tools(directory: &Path, names: &[&str]) -> anyhow::Result<bool> {
    let Some(tools) = names.iter().map(|name| tool(name)).collect::<Option<Vec<_>>>() else {
        return Ok(false);
    };
    path_with(&directory.join(STAND_INS_DIR), &tools)?;
    Ok(true)
}

async fn succeeds(name: &str, arguments: &[&str]) -> bool {
    let Some(program) = tool(name) else { return false };
    Command::new(program).args(arguments).output().await.is_ok_and(|ran| ran.status.success())
}

/// Links the JavaScript package into `directory`. Returns false without Node.js 20 or later.
fn with_packages(directory: &Path) -> anyhow::Result<bool> {
    link_source(directory, "agent")?;
    Ok(require_node_js().is_some() && link_tools(directory, &["node"])?)
}

/// Puts a Python with grpcio on `PATH`, and links the protos and examples into `directory`. Returns
/// false if there is no such Python.
async fn with_python(directory: &Path) -> anyhow::Result<bool> {
    let Some(python) = python_with("import grpc, grpc_status, grpc_tools").await else { return Ok(false) };
    write_script(directory, "python", &format!("#!/bin/sh\nexec '{}' \"$@\"\n", python.display()))?;
    link_source(directory, "proto")?;
    Ok(true)
}

/// Wraps `go` so that it builds without the network: `go mod` does nothing, and imports resolve
/// through `GOPATH` to `directory` and to Debian's packages. Returns false if a tool is missing.
fn with_go(directory: &Path) -> anyhow::Result<bool> {
    let has_libraries = Path::new(GO_LIBRARIES).join("src/google.golang.org/grpc").exists();
    let Some(go) = tool("go").filter(|_| has_libraries) else { return Ok(false) };
    if !link_tools(directory, &["protoc", "protoc-gen-go", "protoc-gen-go-grpc"])? {
        return Ok(false);
    }
    let gopath = directory.join("gopath");
    if !gopath.exists() {
        fs::create_dir_all(gopath.join("src"))?;
        symlink(directory.join("shop"), gopath.join("src/shop"))?;
    }
    let script = format!(
        "#!/bin/sh\n\
         [ \"$1\" != mod ] || exit 0\n\
         export GO111MODULE=off GOPATH='{}:{GO_LIBRARIES}' GOCACHE='{ROOT}/target/ci/go/cache'\n\
         exec '{}' \"$@\"\n",
        gopath.display(),
        go.display(),
    );
    write_script(directory, "go", &script)?;
    link_source(directory, "proto")?;
    Ok(true)
}

/// Links the examples into `directory`. Returns false without JDK 17 or later.
async fn with_java(directory: &Path) -> anyhow::Result<bool> {
    link_source(directory, "proto")?;
    Ok(succeeds("javac", &["--release", "17", "--version"]).await
        && link_tools(directory, &["java", "javac"])?)
}
