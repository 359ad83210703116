//! Runs `rabbitmqctl` commands on a node.
//!
//! `rabbitmqctl` starts an Erlang VM, which takes over a second of CPU time. The common commands
//! are therefore translated to the calls that it would make, and sent with `erl_call`.

use std::path::Path;
use std::process::{Command, Stdio};

use tokio::io::AsyncWriteExt as _;

use super::{Node, START};

/// `erl_call` prints this after the output of code that evaluates to `ok`.
const SUCCESS: &str = "{ok, ok}";

impl Node {
    /// Runs a `rabbitmqctl -q` command and returns its output.
    ///
    /// `eval` and the common commands for virtual hosts, users, policies, limits and queue depths
    /// take milliseconds. Any other starts an Erlang VM, so do not poll it.
    ///
    /// # Panics
    ///
    /// When the command fails.
    pub async fn ctl(&self, arguments: &[&str]) -> String {
        let result = match translate(arguments) {
            Some(code) => self.erl_call(&code).await,
            None => self.rabbitmqctl(arguments).await,
        };
        result.unwrap_or_else(|output| panic!("rabbitmqctl {arguments:?}: {output}"))
    }

    /// Runs the first `rabbitmqctl` command of this kind in `text`, with the real program. The command
    /// ends with its code block, or else with the text.
    ///
    /// # Panics
    ///
    /// When there is none, or it fails.
    pub async fn ctl_as_documented(&self, text: &str, command: &str) {
        let start = text.find(&format!("rabbitmqctl {command} ")).expect("the command");
        let line = text[start..].split("```").next().unwrap_or_default();
        let mut shell = self.script(Path::new("/bin/sh"));
        shell.args(["-ec", line]);
        if let Err(output) = run(shell, "").await {
            panic!("{line}: {output}");
        }
    }

    /// A command for a script whose `rabbitmqctl` and other tools address this node.
    pub fn script(&self, program: &Path) -> Command {
        let mut command = self.command(program);
        command.env("PATH", format!("{}/sbin:{}", self.install.home.display(), self.install.path));
        command
    }

    async fn erl_call(&self, code: &str) -> Result<String, String> {
        let mut command = self.command(&self.install.erl_call);
        command.args(["-address", &format!("{}:{}", self.address(), self.distribution)]);
        // With -R the node assigns the caller's name, so concurrent calls do not collide.
        command.args(["-R", "-timeout", &(2 * START).as_secs().to_string(), "-fetch_stdout", "-e"]);
        let output = run(command, &format!("{code}.\n")).await?;
        output.strip_suffix(SUCCESS).map(str::to_owned).ok_or(output)
    }

    async fn rabbitmqctl(&self, arguments: &[&str]) -> Result<String, String> {
        let mut command = self.command(&self.install.home.join("sbin/rabbitmqctl"));
        command.args(["-q", "-n", &self.name]).args(arguments);
        run(command, "").await
    }
}

/// Returns the standard output, or on failure all output.
async fn run(command: Command, input: &str) -> Result<String, String> {
    let mut command = tokio::process::Command::from(command);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn().unwrap_or_else(|error| panic!("run {command:?}: {error}"));
    // A program that exits without reading its input reports why.
    child.stdin.take().expect("a pipe").write_all(input.as_bytes()).await.ok();
    let output = child.wait_with_output().await.expect("read a program's output");
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() {
        Ok(stdout)
    } else {
        Err(format!("{}\n{stdout}{}", output.status, String::from_utf8_lossy(&output.stderr)))
    }
}

/// Erlang code that prints the command's output and evaluates to `ok`, or `None` if only
/// `rabbitmqctl` can run the command.
fn translate(arguments: &[&str]) -> Option<String> {
    let mut arguments = arguments.to_vec();
    arguments.retain(|argument| *argument != "-q");
    let vhost = take_option(&mut arguments, "-p").unwrap_or("/");
    let apply_to = take_option(&mut arguments, "--apply-to").unwrap_or("all");
    Some(match arguments[..] {
        ["eval", code] => format!(
            r#"{{ok, Tokens, _}} = erl_scan:string(unicode:characters_to_list({})),
            {{ok, Expressions}} = erl_parse:parse_exprs(Tokens),
            {{value, Value, _}} = erl_eval:exprs(Expressions, []),
            case Value of {{error, _}} -> Value; _ -> io:format("~p~n", [Value]) end"#,
            binary(code)
        ),
        ["list_queues", "--no-table-headers", ref columns @ ..] => list_queues(vhost, columns)?,
        ["await_startup"] => format!("rabbit:await_startup(node(), false, {})", START.as_millis()),
        _ if arguments.iter().any(|argument| argument.starts_with('-')) => return None,
        ["add_vhost", name] => change("rabbit_vhost:add", &[name]),
        ["delete_vhost", name] => change("rabbit_vhost:delete", &[name]),
        ["set_vhost_limits", limits] => change("rabbit_vhost_limit:parse_set", &[vhost, limits]),
        ["clear_vhost_limits"] => change("rabbit_vhost_limit:clear", &[vhost]),
        ["add_user", user, password] => change_user("add_user", &[user, password]),
        ["delete_user", user] => change_user("delete_user", &[user]),
        ["change_password", user, password] => change_user("change_password", &[user, password]),
        ["set_user_limits", user, limits] => change_user("set_user_limits", &[user, limits]),
        ["set_user_tags", user, tag] => format!(
            "rabbit_auth_backend_internal:set_tags({}, [binary_to_atom({})], <<>>)",
            binary(user),
            binary(tag)
        ),
        ["set_permissions", user, configure, write, read] => {
            change_user("set_permissions", &[user, vhost, configure, write, read])
        }
        ["set_policy", name, pattern, definition] => {
            change("rabbit_policy:parse_set", &[vhost, name, pattern, definition, "0", apply_to])
        }
        ["set_operator_policy", name, pattern, definition] => {
            change("rabbit_policy:parse_set_op", &[vhost, name, pattern, definition, "0", apply_to])
        }
        ["set_vm_memory_high_watermark", "absolute", size] => format!(
            "vm_memory_monitor:set_vm_memory_high_watermark({{absolute, binary_to_list({})}})",
            binary(size)
        ),
        ["set_vm_memory_high_watermark", fraction] if fraction.contains('.') => format!(
            "vm_memory_monitor:set_vm_memory_high_watermark(binary_to_float({}))",
            binary(fraction)
        ),
        ["set_disk_free_limit", size] => {
            format!("rabbit_disk_monitor:set_disk_free_limit(binary_to_list({}))", binary(size))
        }
        _ => return None,
    })
}

/// Removes an option and returns its value.
fn take_option<'a>(arguments: &mut Vec<&'a str>, name: &str) -> Option<&'a str> {
    let index = arguments.windows(2).position(|pair| pair[0] == name)?;
    arguments.drain(index..index + 2).next_back()
}

/// Calls a function whose last parameter is the acting user.
fn change(function: &str, arguments: &[&str]) -> String {
    let arguments: Vec<_> = arguments.iter().copied().map(binary).collect();
    format!(r#"{function}({}, <<"testkit">>)"#, arguments.join(", "))
}

fn change_user(function: &str, arguments: &[&str]) -> String {
    change(&format!("rabbit_auth_backend_internal:{function}"), arguments)
}

fn list_queues(vhost: &str, columns: &[&str]) -> Option<String> {
    const KNOWN: [&str; 5] =
        ["name", "messages", "messages_ready", "messages_unacknowledged", "consumers"];
    (!columns.is_empty() && columns.iter().all(|column| KNOWN.contains(column))).then(|| {
        format!(
            r#"Columns = [{columns}],
            true = rabbit_vhost:exists({vhost}),
            Cell = fun({{resource, _, queue, Name}}) -> Name;
                      (Count) -> rabbit_data_coercion:to_binary(Count) end,
            Row = fun(Info) -> [Cell(proplists:get_value(Key, Info, '')) || Key <- Columns] end,
            Queues = rabbit_amqqueue:info_all({vhost}, Columns),
            io:put_chars([[lists:join($\t, Row(Info)), $\n] || Info <- Queues])"#,
            columns = columns.join(", "),
            vhost = binary(vhost),
        )
    })
}

/// An Erlang binary, written as bytes so that no text needs escaping.
fn binary(text: &str) -> String {
    format!("list_to_binary({:?})", text.as_bytes())
}
