//! Keys, approvals, audit, membership, certificates.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use mesh_core::auth::AccessRole;
use mesh_core::model::ids::{AgentId, Hash32, KeyId, PrincipalName, RegionId, ServiceId};

#[derive(Debug, Subcommand)]
pub enum AdminCommand {
    /// Bootstrap and back up the coordinators' Raft cluster, and change coordinators and agents.
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Manage the personal keys that sign approvals, such as of data loss, or sign with one.
    #[command(subcommand)]
    Key(KeyCommand),
    /// Create the certificate authority (CA), and issue or revoke certificates.
    #[command(subcommand)]
    Pki(PkiCommand),
    /// Export or verify the audit log, or erase a secret from it.
    #[command(subcommand)]
    Audit(AuditCommand),
}

#[derive(Debug, Args)]
pub struct ApprovalArgs {
    /// An approval from `meshctl admin key sign`; once two keys are enrolled, two of different people are needed.
    #[arg(long = "approval", value_name = "FILE")]
    pub approvals: Vec<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub enum KeyCommand {
    /// List the enrolled keys.
    List,
    /// Generate a key pair: FILE (private, keep it) and FILE.pub (to be enrolled).
    Generate {
        /// Name of the key, unique in the mesh.
        #[arg(long)]
        name: KeyId,
        /// The person it belongs to, as in their certificate.
        #[arg(long)]
        owner: String,
        /// The file to write.
        #[arg(short = 'f', long = "file", value_name = "FILE")]
        output: PathBuf,
    },
    /// Enroll a public key, so that its signatures are valid. The first two keys need no approval, every further key
    /// needs two.
    Enroll {
        /// The public key, from `meshctl admin key generate`.
        #[arg(value_name = "FILE.pub")]
        public: PathBuf,
        #[command(flatten)]
        approvals: ApprovalArgs,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Revoke a key: its signatures are no longer valid.
    Revoke {
        key: KeyId,
        #[command(flatten)]
        approvals: ApprovalArgs,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Sign an approval for a command that needs two people. The refused command prints the subject.
    Sign(SignArgs),
}

#[derive(Debug, Args)]
pub struct SignArgs {
    /// The exact text, for instance "membership remove 3".
    #[arg(long)]
    pub subject: String,
    /// Your private key.
    #[arg(long, value_name = "FILE")]
    pub key: PathBuf,
    /// How long the signature is valid.
    #[arg(long, value_name = "MINUTES", default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=1440))]
    pub minutes: u64,
    /// The file to write.
    #[arg(short = 'f', long = "file", value_name = "FILE")]
    pub output: PathBuf,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub yes: bool,
}

#[derive(Debug, Subcommand)]
pub enum AuditCommand {
    /// Write the audit log to a file that can be checked without the mesh.
    Export {
        /// The file to write.
        #[arg(short = 'f', long = "file", value_name = "FILE")]
        output: PathBuf,
        /// The first index to export.
        #[arg(long, default_value_t = 0)]
        from: u64,
    },
    /// List the records of an exported file, with their indexes.
    List {
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// Only those about this service.
        #[arg(long)]
        service: Option<ServiceId>,
    },
    /// Copy an exported file without the content of some records, such as a secret in a manifest. The hash chain stays
    /// valid.
    Redact {
        /// The exported file.
        #[arg(value_name = "EXPORT")]
        file: PathBuf,
        /// Index of a record whose content is removed; can be given more than once.
        #[arg(long, value_name = "N", required = true)]
        index: Vec<u64>,
        /// The file to write.
        #[arg(short = 'f', long = "file", value_name = "FILE")]
        output: PathBuf,
    },
    /// Erase the content of records from the history of every coordinator, such as a secret in a manifest. Needs two
    /// signatures, and cannot be undone. The hash chain stays valid.
    Erase {
        /// Index of a record, as `admin audit list` shows it; can be given more than once.
        #[arg(long, value_name = "N", required = true)]
        index: Vec<u64>,
        #[command(flatten)]
        approvals: ApprovalArgs,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Check the hash chain, of an exported file or of the live mesh. Exit code 1 names the first broken index.
    Verify {
        #[arg(value_name = "FILE")]
        file: Option<PathBuf>,
        /// Head hash of an earlier export. If the chain no longer contains it, records were cut off or replaced.
        #[arg(long, value_name = "HASH")]
        head: Option<Hash32>,
    },
}

#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Show the coordinators, their leader, and how far each has replicated.
    Members,
    /// Bootstrap a new mesh, once. All coordinators that `[[bootstrap]]` lists must run, with empty data directories.
    Init,
    /// Add a coordinator as a learner: it receives the log, but has no vote yet.
    Add {
        /// Its `node_id`. Never one that was used before.
        id: u64,
        /// Its `advertise` address, host:port.
        address: String,
        #[arg(long)]
        region: RegionId,
        #[command(flatten)]
        approvals: ApprovalArgs,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Make a learner a voter, once it has caught up.
    Promote(NodeChangeArgs),
    /// Remove a coordinator.
    Remove(NodeChangeArgs),
    /// Make another coordinator the leader.
    TransferLeader(NodeChangeArgs),
    /// Write the whole state, history and audit log of the mesh to a file, and verify it. `mesh-coordinator restore` bootstraps
    /// a new cluster from it, when the old one is lost.
    Backup {
        /// The file to write.
        #[arg(short = 'f', long = "file", value_name = "FILE")]
        output: PathBuf,
    },
    /// Check a backup without the mesh: its checksum, its records, its audit chain. Exit code 1 if it is incomplete or damaged.
    VerifyBackup {
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
    /// Remove an agent that is permanently gone, for instance because its host was replaced. The mesh no longer waits for
    /// it, and refuses its name.
    RetireAgent {
        agent: AgentId,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Let an agent that lost its data directory come back under its old name. Refused while leases of the old agent
    /// may still be valid: then give the new agent another name.
    ReplaceAgent {
        agent: AgentId,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
pub struct NodeChangeArgs {
    /// Node id.
    pub id: u64,
    #[command(flatten)]
    pub approvals: ApprovalArgs,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub yes: bool,
}

#[derive(Debug, Subcommand)]
pub enum PkiCommand {
    /// Create the root CA and the issuing CA of a mesh. Keep DIR/ca.key offline afterwards.
    Init {
        #[arg(long)]
        dir: PathBuf,
        /// Name of the mesh.
        #[arg(long)]
        mesh: RegionId,
    },
    /// Replace the issuing CA, which is valid for a year, with a new one below the same root. Needs DIR/ca.key.
    Renew {
        /// Directory of `meshctl admin pki init`.
        #[arg(long)]
        dir: PathBuf,
    },
    /// Issue a certificate: NAME.pem and NAME.key.
    Issue(IssueArgs),
    /// Print a program's files (configuration, certificate, key, ca.pem) as one secret, for a container.
    Pack {
        #[arg(value_name = "FILE", required = true)]
        files: Vec<PathBuf>,
    },
    /// In the container: write the files of such a secret. Keeps a certificate that the program has renewed.
    Unpack {
        /// Environment variable that holds the secret.
        #[arg(long, value_name = "NAME", default_value = "MESH_FILES")]
        variable: String,
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
    },
    /// Revoke every certificate of a name, for instance after a laptop was stolen. This cannot be undone:
    /// issue a new certificate with another name.
    Revoke {
        /// The name of the person or agent, as in the certificate.
        #[arg(value_name = "NAME")]
        name: PrincipalName,
        /// Only the certificates of this role. Default: all of that name.
        #[arg(long)]
        role: Option<AccessRole>,
        /// Why. It is kept in the audit log, and shown to the holder when a call is refused.
        #[arg(long, value_name = "TEXT")]
        reason: String,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
pub struct IssueArgs {
    /// Directory of `meshctl admin pki init`.
    #[arg(long)]
    pub dir: PathBuf,
    /// viewer, operator, approver, admin, agent or coordinator.
    #[arg(long)]
    pub role: AccessRole,
    #[arg(long)]
    pub region: RegionId,
    /// The person, agent or coordinator.
    #[arg(long)]
    pub name: PrincipalName,
    /// A DNS name or IP address at which it is reached; can be given several times. Coordinators need theirs.
    #[arg(long = "san", value_name = "NAME")]
    pub sans: Vec<String>,
    /// Lifetime. Agents and coordinators renew their certificates automatically.
    #[arg(long, conflicts_with = "hours", value_parser = clap::value_parser!(u64).range(1..=825))]
    pub days: Option<u64>,
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=19_800))]
    pub hours: Option<u64>,
    /// Where to write; default: DIR.
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
}
