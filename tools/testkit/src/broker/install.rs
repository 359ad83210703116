//! Locates a RabbitMQ installation.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use super::BrokerVersion;
use crate::shared::{missing, variable};

/// On Debian and Ubuntu, a link to `<home>/sbin/rabbitmq-server`.
const SERVER: &str = "/usr/lib/rabbitmq/bin/rabbitmq-server";
const SYSTEM_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// An installed RabbitMQ.
#[derive(Debug)]
pub(super) struct Install {
    /// The directory that contains `sbin` and `plugins`.
    pub(super) home: PathBuf,
    /// A `PATH` that finds the matching Erlang.
    pub(super) path: String,
    /// That Erlang's `erl_call`.
    pub(super) erl_call: PathBuf,
}

impl Install {
    /// Finds `version`.
    pub(super) fn find(version: BrokerVersion) -> Self {
        match version {
            BrokerVersion::V3 => Self::distribution().unwrap_or_else(|| {
                missing("an installed RabbitMQ", "install the package rabbitmq-server")
            }),
            BrokerVersion::V4 => Self::conda().unwrap_or_else(|| {
                missing("an installed RabbitMQ 4.x", "set ACEMQ_TEST_RABBITMQ4_ROOT")
            }),
        }
    }

    fn distribution() -> Option<Self> {
        let server = fs::canonicalize(SERVER).ok()?;
        let home = server.parent()?.parent()?.to_owned();
        Some(Self { home, path: SYSTEM_PATH.to_owned(), erl_call: "erl_call".into() })
    }

    fn conda() -> Option<Self> {
        let root = variable("ACEMQ_TEST_RABBITMQ4_ROOT")?;
        let home = Path::new(&root).join("lib/rabbitmq").canonicalize().ok()?;
        let erl_call = Path::new(&root).join("lib/erlang/bin/erl_call");
        Some(Self { home, path: format!("{root}/bin:{SYSTEM_PATH}"), erl_call })
    }

    /// Creates `server` in `folder`: this installation with only the `wanted` plugins.
    ///
    /// Erlang looks for each module in the folder of every plugin, used or not, and
    /// those misses are more than half of the time a node takes to start.
    pub(super) fn link_needed_plugins(&self, folder: &Path, wanted: &[&str]) {
        let server = folder.join("server");
        let plugins = server.join("plugins");
        fs::create_dir_all(&plugins).expect("make a server's folder");
        let link = |from: PathBuf, to: PathBuf| symlink(from, to).expect("link a server's folder");
        for name in ["escript", "sbin"] {
            link(self.home.join(name), server.join(name));
        }
        for entry in fs::read_dir(self.home.join("plugins")).expect("list the plugins") {
            let name = entry.expect("list the plugins").file_name();
            let text = name.to_string_lossy();
            let named = |plugin: &str| text.starts_with(&format!("{plugin}-"));
            let is_wanted = wanted
                .iter()
                .any(|plugin| named(plugin) || needs(plugin).iter().copied().any(named));
            if is_wanted || is_needed(&text) {
                link(self.home.join("plugins").join(&name), plugins.join(&name));
            }
        }
    }
}

/// The dependencies of a plugin.
fn needs(plugin: &str) -> &'static [&'static str] {
    match plugin {
        "rabbitmq_management" => {
            &["base64url", "cowboy", "jose", "rabbitmq_management_agent", "rabbitmq_web_dispatch"]
        }
        "rabbitmq_auth_backend_oauth2" => &["base64url", "jose"],
        "rabbitmq_federation" => &[
            "rabbitmq_exchange_federation",
            "rabbitmq_federation_common",
            "rabbitmq_queue_federation",
        ],
        "rabbitmq_shovel" => &["gun", "rabbitmq_amqp_client"],
        _ => &[],
    }
}

/// Whether a broker without plugins may need the library `name`.
fn is_needed(name: &str) -> bool {
    const WEB: [&str; 8] =
        ["accept", "base64url", "cowboy", "eetcd", "gun", "jose", "prometheus", "quantile"];
    let is_plugin = name.starts_with("rabbitmq_") && !name.starts_with("rabbitmq_prelaunch");
    !is_plugin && !WEB.iter().any(|library| name.starts_with(library))
}
