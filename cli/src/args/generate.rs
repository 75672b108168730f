//! Arguments of `meshctl generate`. None of these commands needs a mesh.

use clap::{Args, Subcommand};
use mesh_core::model::ids::RegionId;

use super::parser::ManifestFile;

#[derive(Debug, Subcommand)]
pub enum GenerateCommand {
    /// Print the least-privilege IAM policy that the agents of each region need for a service.
    ///
    /// Attach each policy to the role of that region's agents.
    Iam(IamArgs),
    /// Print the `aws` commands that create private Route 53 health checks for the `health-endpoints` of a manifest.
    ///
    /// Run them before `meshctl traffic init`.
    HealthChecks(ManifestFile),
    /// Print the `aws` commands that deliver AWS Health events to the agents. `--apply` runs them.
    ///
    /// They create an EventBridge rule and an SQS queue in each region, and need your own AWS credentials.
    AwsHealth(AwsHealthArgs),
    /// Print the JSON Schema of manifests, for editors.
    Schema,
    /// Print a shell completion script: `meshctl generate completions bash > /etc/bash_completion.d/meshctl`.
    Completions { shell: clap_complete::Shell },
}

#[derive(Debug, Args)]
pub struct IamArgs {
    #[command(flatten)]
    pub manifest: ManifestFile,
    /// Print the policy for this region alone. A region that the manifest does not name gets what its observers need.
    #[arg(long, value_name = "REGION")]
    pub region: Option<RegionId>,
    /// The number of the AWS account. Without it, the policies allow the same names in any account.
    #[arg(long, value_name = "NUMBER", default_value = "*", value_parser = parse_account)]
    pub account: String,
}

#[derive(Debug, Args)]
pub struct AwsHealthArgs {
    /// Two or more regions, us-west-2 among them: AWS sends the public events of all others there, too.
    #[arg(required = true, value_name = "REGION")]
    pub regions: Vec<RegionId>,
    /// The name of the queue and of the rule in each region.
    #[arg(long, value_name = "NAME", default_value = "mesh-aws-health", value_parser = parse_aws_name)]
    pub queue: String,
    /// A DynamoDB global table with the events, for other programs that must not repeat them.
    #[arg(long, value_name = "NAME", value_parser = parse_aws_name)]
    pub table: Option<String>,
    /// Run the commands with `sh` and the AWS command line. They remove nothing, and can be run again.
    #[arg(long)]
    pub apply: bool,
}

fn parse_account(text: &str) -> Result<String, String> {
    match text == "*" || (text.len() == 12 && text.bytes().all(|byte| byte.is_ascii_digit())) {
        true => Ok(text.to_owned()),
        false => Err("an AWS account number has 12 digits".to_owned()),
    }
}

/// The name is put into a shell script without quotes.
fn parse_aws_name(text: &str) -> Result<String, String> {
    match !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte)) {
        true => Ok(text.to_owned()),
        false => Err("a name has only letters, digits, `-`, `_` and `.`".to_owned()),
    }
}
