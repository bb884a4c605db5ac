//! Turns a panic in an essential task into a process exit.
//!
//! A panic normally ends only its own task. Tasks that depend on it would then wait forever while
//! the process still looked healthy.

use std::{future::Future, panic, process};

tokio::task_local! {
    static CRITICAL: ();
}

/// Marks `task` as critical, so that its panic exits the process if [`exit_on_critical_panic`] was
/// called. Tasks that it spawns do not inherit the mark.
pub fn critical_task<F: Future>(task: F) -> impl Future<Output = F::Output> {
    CRITICAL.scope((), task)
}

/// Installs a panic hook that runs the previous hook and then, in a critical task, exits with
/// `exit_code`.
pub fn exit_on_critical_panic(exit_code: i32) {
    let report = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        report(panic);
        if CRITICAL.try_with(|()| ()).is_ok() {
            eprintln!("a critical task panicked; exiting");
            process::exit(exit_code);
        }
    }));
}

#[cfg(test)]
mod tests {
    use std::{env, process::Command};

    use super::*;

    const CHILD: &str = "ROLLCALL_TEST_CRITICAL";

    #[tokio::test]
    async fn the_panic_of_a_critical_task_ends_the_process_and_no_other_does() {
        if env::var_os(CHILD).is_none() {
            let mut child = Command::new(env::current_exe().unwrap());
            let name =
                "critical_task::tests::the_panic_of_a_critical_task_ends_the_process_and_no_other_does";
            let ended = child.args(["--exact", name]).env(CHILD, "yes").output().unwrap();
            assert_eq!(ended.status.code(), Some(70), "{ended:?}");
            return;
        }
        exit_on_critical_panic(70);
        let within = critical_task(async {
            tokio::spawn(async { panic!("deliberate panic in a non-critical task") }).await
        });
        assert!(tokio::spawn(within).await.unwrap().is_err());
        let _ = tokio::spawn(critical_task(async { panic!("deliberate panic in a critical task") })).await;
    }
}
