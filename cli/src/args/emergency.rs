//! `emergency`: a failover without coordinators.

use std::path::PathBuf;
use std::str::FromStr;

use clap::{Args, Subcommand};
use mesh_core::model::ids::{AgentId, RegionId, ServiceId};

#[derive(Debug, Subcommand)]
pub enum EmergencyCommand {
    /// Write the plan to a file, for two people to sign. An agent of the target region provides the data.
    Plan {
        service: ServiceId,
        /// The region to move it to.
        #[arg(long, value_name = "REGION")]
        to: RegionId,
        /// A third region that you know accepts no writes, although its agents cannot confirm that.
        #[arg(long, value_name = "REGION")]
        abandon: Vec<RegionId>,
        #[command(flatten)]
        agent: AgentArgs,
        /// The file to write.
        #[arg(short = 'f', long = "file", value_name = "FILE")]
        output: PathBuf,
    },
    /// Show the plan and add your signature to the file. Needs no mesh.
    Sign {
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// Your private key. Default: `approval_key` of your profile.
        #[arg(long, value_name = "FILE")]
        key: Option<PathBuf>,
        /// How long the signature is valid.
        #[arg(long, value_name = "MINUTES", default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=1440))]
        minutes: u64,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Let an agent of the target region run the signed plan, with live progress.
    ///
    /// The same command again shows the run, and retries what failed. Ctrl-C stops watching, not the run.
    Run {
        /// The signed file, or several copies that different people have signed.
        #[arg(value_name = "FILE", required = true)]
        files: Vec<PathBuf>,
        #[command(flatten)]
        agent: AgentArgs,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
pub struct AgentArgs {
    /// An agent of the target region, with its address `[lease] promise_listen`.
    #[arg(long = "agent", value_name = "NAME=HOST:PORT")]
    pub endpoint: AgentEndpoint,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgentEndpoint {
    pub agent: AgentId,
    pub address: String,
}

impl FromStr for AgentEndpoint {
    type Err = String;

    fn from_str(input: &str) -> Result<Self, String> {
        let (agent, address) = input.split_once('=').ok_or("must be NAME=HOST:PORT, as in usw2-a=10.2.0.10:9181")?;
        let agent = AgentId::new(agent).map_err(|error| error.to_string())?;
        let has_port =
            address.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
        match has_port {
            true => Ok(Self { agent, address: address.to_owned() }),
            false => Err(format!("{address:?} must be HOST:PORT")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_agent_is_given_by_its_name_and_its_address() {
        let endpoint: AgentEndpoint = "usw2-a=10.2.0.10:9181".parse().expect("both are there");
        assert_eq!((endpoint.agent.as_str(), endpoint.address.as_str()), ("usw2-a", "10.2.0.10:9181"));
        for invalid in ["usw2-a", "10.2.0.10:9181", "usw2-a=10.2.0.10", "=10.2.0.10:9181"] {
            assert!(invalid.parse::<AgentEndpoint>().is_err(), "{invalid}");
        }
    }
}
