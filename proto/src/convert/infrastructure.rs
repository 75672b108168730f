use mesh_core::manifest::infrastructure::{Bucket, Environment, Infrastructure, Table};

use super::prelude::*;

messages! {
    Infrastructure => Infrastructure { environments, buckets, tables };
    Environment => Environment { name, account, regions, role, mfa, procedure, approvals };
    Bucket => DeployedBucket { name, replica, probe };
    Table => DeployedTable { name, on_demand, probe };
}
