//! The CLI on a pseudo-terminal, which Python provides.

use std::{process::Command, sync::Arc};

use crate::{
    broker::{Broker, on_every_broker},
    support::{Run as _, acemq},
};

const TERMINAL: &str = r"
import fcntl, os, pty, struct, sys, termios
columns, program = int(sys.argv[1]), sys.argv[2:]
pid, terminal = pty.fork()
if pid == 0:
    fcntl.ioctl(0, termios.TIOCSWINSZ, struct.pack('HHHH', 24, columns, 0, 0))
    os.environ.pop('COLUMNS', None)
    os.environ['TERM'] = 'xterm'
    os.execv(program[0], program)
while True:
    try:
        data = os.read(terminal, 65536)
    except OSError:
        break
    if not data:
        break
    os.write(1, data)
sys.exit(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
";

/// A command's output, including standard error, on a terminal of this width.
pub(crate) fn on_terminal(python: &str, columns: u16, program: &Command) -> String {
    let mut command = Command::new(python);
    command.args(["-c", TERMINAL, &columns.to_string()]).arg(program.get_program());
    command.args(program.get_args());
    for (name, value) in program.get_envs() {
        match value {
            Some(value) => command.env(name, value),
            None => command.env_remove(name),
        };
    }
    let output = command.output().expect("run Python");
    let text = String::from_utf8(output.stdout).expect("text");
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
    text.replace("\r\n", "\n")
}

#[test]
#[ignore = "needs Python"]
fn tables_fit_a_terminal_of_40_columns() {
    let python = testkit::python();
    let folder = tempfile::tempdir().unwrap();
    let out = folder.path().join("c");
    let certs = acemq(["certs", "--color", "never", "--out", out.to_str().unwrap()]);
    for columns in [40, 60] {
        let text = on_terminal(&python, columns, &certs);
        assert!(text.contains("private"), "{text}");
        let widest = text.lines().map(|line| line.chars().count()).max();
        assert!(widest <= Some(columns.into()), "{columns}:\n{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ and Python"]
async fn body_is_escaped_on_terminal_and_raw_in_pipe() {
    let python = testkit::python();
    on_every_broker("terminal", async |broker: Arc<Broker>| {
        let queue = &*broker.queue;
        let body = "red \x1b[31m\x07 noise";
        let publish = ["publish", "--queue", queue, "--content-type", "text/plain", body];
        broker.acemq(publish).ended().done();
        let peek = broker.acemq(["consume", queue, "--peek", "--force", "--body-only", "--quiet"]);
        assert_eq!(on_terminal(&python, 80, &peek), "red \\x1b[31m\\x07 noise\n");
        let peek = broker.acemq(["consume", queue, "--peek", "--force"]);
        let text = on_terminal(&python, 80, &peek);
        assert!(text.contains("red \\x1b[31m\\x07 noise"), "{text:?}");
        assert!(text.contains("\x1b[1m"), "it has colours on a terminal: {text:?}");
        let ended = broker.acemq(["consume", queue, "--body-only"]).ended().done();
        assert_eq!(ended.text(), format!("{body}\n"));
    })
    .await;
}
