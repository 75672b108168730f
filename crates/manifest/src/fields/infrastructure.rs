//! Keys of the infrastructure that the user's own tools deploy.

use super::{Kind, Record, Words, default, optional, record, required, words};

static BILLING: Words = words(&["on-demand", "provisioned"]);

pub(super) static INFRASTRUCTURE: Record = record(&[
    required("environments", Kind::Names(&Kind::Record(&ENVIRONMENT)), "By name, each with its own AWS account."),
    optional("buckets", Kind::List(&Kind::Record(&BUCKET)), "S3 buckets, in each environment."),
    optional("tables", Kind::List(&Kind::Record(&TABLE)), "DynamoDB tables, in each region of each environment."),
]);

static ENVIRONMENT: Record = Record {
    fields: &[
        required("account", Kind::Text, "The number of its AWS account, in quotes."),
        required("regions", Kind::List(&Kind::Name), "The active region, and the one to which it replicates, if any."),
        optional("role", Kind::Text, "IAM role for the check. Default: your own credentials."),
        default("mfa", Kind::Boolean, "false", "The role requires a code of your MFA device."),
        optional("procedure", Kind::Name, "The procedure that deploys to this environment."),
        default(
            "approvals",
            Kind::Integer { min: 0, max: 5 },
            "0",
            "How many people must approve before the last command of this procedure.",
        ),
    ],
    one_of: &[],
    at_most_one: &[],
    needs: &[("mfa", "role"), ("approvals", "procedure")],
};

static BUCKET: Record = record(&[
    required("name", Kind::Text, "Its name. {environment}, {account} and {region} (the active one) are replaced."),
    optional(
        "replica",
        Kind::Text,
        "The bucket in the other region to which S3 replicates it, if the environment has one.",
    ),
    default("probe", Kind::Boolean, "false", "Allows the check to write and delete a test object."),
]);

static TABLE: Record = record(&[
    required("name", Kind::Text, "Its name. {environment}, {account} and {region} are replaced."),
    default("billing", Kind::Word(&BILLING), "on-demand", "Expected billing mode."),
    default("probe", Kind::Boolean, "false", "Allows the check to write and delete a test item."),
]);
