//! The programs on a host without CA certificates.

use tokio::process::Command;

const NO_CERTIFICATES: &str = "this host has no CA certificates: install ca-certificates";

/// The exit code and the standard error of a command.
async fn run(command: &str) -> (Option<i32>, String) {
    let home_dir = tempfile::tempdir().expect("a directory");
    let (program, arguments) = command.split_once(' ').expect("a program and its arguments");
    let mut command = Command::new(mesh_suite::binaries().join(program));
    command.args(arguments.split(' ')).current_dir(home_dir.path()).env_clear().env("HOME", home_dir.path());
    command.env("SSL_CERT_FILE", "/dev/null").env("SSL_CERT_DIR", home_dir.path());
    command.envs([("AWS_ACCESS_KEY_ID", "a"), ("AWS_SECRET_ACCESS_KEY", "s"), ("AWS_REGION", "us-east-1")]);
    let result = command.output().await.expect("it starts");
    (result.status.code(), String::from_utf8_lossy(&result.stderr).into_owned())
}

#[tokio::test]
async fn meshctl_names_the_missing_certificates() {
    let (code, output) = run("meshctl tools copy verify table orders --from us-east-1 --to us-west-2").await;
    assert!(code == Some(1) && output.contains(NO_CERTIFICATES), "{code:?}: {output}");
}
