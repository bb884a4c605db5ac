//! Keeps the ID token of a sign-in current while a CLI command runs.
//!
//! Only an expired token delays the start of a command. One that is due is renewed in the
//! background, so short commands do not depend on the provider while their token is valid.
//!
//! Providers rotate refresh tokens, and end a sign-in whose refresh token is used twice. Renewals
//! therefore hold the store's lock, and run in a child process, which saves the new refresh token even
//! if the command is interrupted or killed.

use std::{
    env,
    path::{Path, PathBuf},
    pin::pin,
    process::Stdio,
    time::SystemTime,
};

use tokio::{
    process::Command,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tonic::Code;

use super::{
    Store,
    provider::Refreshed,
    refused,
    session::{Age, Session},
};
use crate::cli::{
    CliError,
    exit::Failure,
    limits::{LOGIN_NOTICE, LOGIN_POLL, LOGIN_RETRY_MAX},
    output,
};

/// Runs `command`, and renews the sign-in in `store` as needed. A failed renewal does not stop the
/// command: whether the token is still acceptable is the node's decision.
pub(in crate::cli) async fn during<T>(
    store: Store,
    command: impl Future<Output = Result<T, CliError>>,
) -> Result<T, CliError> {
    let at_start = with_notice(renew_if(&store, Age::Expired)).await;
    let problem = at_start.as_ref().err().map(ToString::to_string);
    if let Some(problem) = &problem {
        warn(problem);
    }
    let stop = CancellationToken::new();
    let background = tokio::spawn(keep_renewing(store.clone(), problem, stop.clone()));
    let result = command.await;
    stop.cancel();
    let problem = with_notice(background).await.unwrap_or_default();

    let failure = result.as_ref().err().and_then(Failure::of);
    let Some(failure) = failure.filter(|failure| failure.code == Code::Unauthenticated) else {
        return result;
    };
    // An unexpired token is rejected if the provider has withdrawn its signing key. The command is
    // not repeated, because it may have consumed its input or done part of its work.
    let hint = match problem {
        Some(_) => "your sign-in could not be renewed (see above)".to_owned(),
        None => match with_notice(renew_if(&store, Age::Fresh)).await {
            Ok(()) => {
                "your sign-in now has a new token, so run the command again; if that is rejected too, the \
                       node's audit log has the reason"
                    .to_owned()
            }
            Err(error) => format!("cannot renew your sign-in: {error}"),
        },
    };
    Err(refused(format!("{failure}\n  hint: {hint}")))
}

/// Renews the token whenever it is due, and prints each new problem. Returns the current problem
/// once `stop` is cancelled.
async fn keep_renewing(store: Store, mut problem: Option<String>, stop: CancellationToken) -> Option<String> {
    let mut delay = LOGIN_POLL;
    // A single timer would not count the time for which a laptop is asleep.
    while stop.run_until_cancelled(sleep(delay)).await.is_some() {
        let latest = renew_if(&store, Age::Due).await.err().map(|error| error.to_string());
        delay = if latest.is_some() { LOGIN_RETRY_MAX.min(delay * 2) } else { LOGIN_POLL };
        match &latest {
            _ if latest == problem => {}
            Some(latest) => warn(latest),
            None => output::print_stderr("rollcall: your sign-in has been renewed"),
        }
        problem = latest;
    }
    problem
}

/// Renews the token if it has reached the stage `age`, unless another process does so first.
async fn renew_if(store: &Store, age: Age) -> Result<(), CliError> {
    let seen = store.read()?;
    if seen.age(SystemTime::now()) < age && store.token_file().exists() {
        return Ok(());
    }
    // This link stays valid when an upgrade replaces the binary.
    let binary = Some(PathBuf::from("/proc/self/exe")).filter(|link| link.exists());
    let output = Command::new(binary.map_or_else(env::current_exe, Ok)?)
        .args(["login", "--renew"])
        .arg(store.token_file())
        .arg(format!("--received-at={}", humantime::format_rfc3339_nanos(seen.received_at)))
        .stdin(Stdio::null())
        // The terminal sends Ctrl-C and Ctrl-Z to the command's whole process group.
        .process_group(0)
        .output()
        .await?;
    match String::from_utf8_lossy(&output.stderr).trim_end().trim_start_matches("rollcall: ") {
        _ if output.status.success() => Ok(()),
        "" => Err(refused(format!("the process for the renewal ended with {}", output.status))),
        problem => Err(refused(problem)),
    }
}

/// Renews the token in `token_file` if it is still the one from `received_at`.
pub(super) async fn renew(token_file: &Path, received_at: SystemTime) -> Result<(), CliError> {
    let store = Store::of_token_file(token_file)
        .ok_or_else(|| CliError::Usage(format!("{} does not belong to a sign-in", token_file.display())))?;
    let locked = store.lock().await?;
    let session = store.read()?;
    if session.received_at != received_at {
        return Ok(());
    }
    let Some(token) = &session.refresh_token else {
        return Err(refused("there is no valid refresh token: run `rollcall login`"));
    };
    match Box::pin(session.provider.refresh(token)).await? {
        Refreshed::Granted(tokens) => {
            locked.save(&Session::new(session.provider, &tokens)?, Some(&tokens.id))
        }
        Refreshed::Ended(cause) => {
            locked.save(&Session { refresh_token: None, ..session }, None)?;
            Err(refused(format!("{cause}: run `rollcall login`")))
        }
    }
}

/// Waits for `renewal`, and explains the delay if it is noticeable.
async fn with_notice<T>(renewal: impl Future<Output = T>) -> T {
    let mut renewal = pin!(renewal);
    if let Ok(result) = timeout(LOGIN_NOTICE, &mut renewal).await {
        return result;
    }
    output::print_stderr("rollcall: waiting for the identity provider to renew your sign-in");
    renewal.await
}

fn warn(problem: &str) {
    output::print_stderr(&format!("rollcall: cannot renew your sign-in: {problem}"));
}
