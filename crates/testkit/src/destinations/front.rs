//! The real servers that can stand between a relay and a webhook's receiver.

use std::fs;

use super::client::failed;
use super::{PASSWORD, USER};
use crate::failure::Error;
use crate::servers::{Scratch, Service, Tool, ports};

/// nginx or a proxy, on the loopback address.
#[derive(Debug)]
pub struct Front {
    service: Service,
    dir: Scratch,
}

impl Front {
    /// Starts nginx with these directives for a server, in which a free port replaces `PORT`.
    ///
    /// # Errors
    ///
    /// Fails if it cannot be installed, or does not start.
    pub fn nginx(server: &str) -> Result<Self, Error> {
        let paths =
            ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|name| format!("{name}_temp_path {name};"));
        let http = format!("{} access_log log; server {{ {server} }}", paths.concat());
        let config = format!("daemon off; master_process off; user root root; pid pid; events {{}} http {{ {http} }}");
        Self::start(Tool::NGINX, &["-p", ".", "-e", "stderr", "-c", "conf"], &config)
    }

    /// Starts tinyproxy, which requires the relays' user and password.
    ///
    /// # Errors
    ///
    /// Fails if it cannot be installed, or does not start.
    pub fn proxy() -> Result<Self, Error> {
        let config = format!("Listen 127.0.0.1\nPort PORT\nBasicAuth {USER} {PASSWORD}\nLogFile \"log\"\n");
        Self::start(Tool::TINYPROXY, &["-d", "-c", "conf"], &config)
    }

    fn start(tool: Tool, arguments: &[&str], config: &str) -> Result<Self, Error> {
        let dir = Scratch::new("front")?;
        let port = ports::free()?;
        fs::write(dir.path().join("conf"), config.replace("PORT", &port.to_string())).map_err(failed)?;
        let mut command = tool.command()?;
        command.args(arguments);
        let mut service = Service::spawn("the front", command, dir.path().into(), port)?;
        service.ensure_ready()?;
        Ok(Self { service, dir })
    }

    /// Returns its port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.service.port
    }

    /// Returns its log of requests.
    #[must_use]
    pub fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }
}
