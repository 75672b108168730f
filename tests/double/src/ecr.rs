//! Elastic Container Registry: repositories, and images by their tags. Images have no layers.

use std::collections::BTreeMap;

use crate::error::ApiError;
use crate::rds::check_supported;
use crate::store::{Store, arn};
use crate::wire::Node;
use crate::wire::digest::{hex, sha256};
use crate::wire::request::Call;
use crate::world::World;

/// The digest of each tag.
pub type Repositories = Store<BTreeMap<String, String>>;

pub fn call(world: &mut World, call: &Call) -> Result<Node, ApiError> {
    let (region, input) = (call.region.as_str(), &call.input);
    let missing = |name: &str| ApiError::bad("RepositoryNotFoundException", format!("Repository {name} not found."));
    match call.operation.as_str() {
        "CreateRepository" => {
            check_supported(input, &["repositoryName"])?;
            let name = input.required("repositoryName")?;
            if !world.repositories.add(region, &name, BTreeMap::new()) {
                return Err(ApiError::bad("RepositoryAlreadyExistsException", format!("{name} already exists.")));
            }
            let id = arn(world, call, &format!("repository/{name}"));
            Ok(Node::map().with("repository", Node::map().with("repositoryName", name).with("repositoryArn", id)))
        }
        "PutImage" => {
            check_supported(input, &["repositoryName", "imageManifest", "imageTag"])?;
            let (name, tag) = (input.required("repositoryName")?, input.required("imageTag")?);
            let digest = format!("sha256:{}", hex(&sha256(input.required("imageManifest")?.as_bytes())));
            let images = world.repositories.get_mut(region, &name).ok_or_else(|| missing(&name))?;
            if images.insert(tag.clone(), digest.clone()).as_ref() == Some(&digest) {
                return Err(ApiError::bad("ImageAlreadyExistsException", format!("{tag} is {digest} already.")));
            }
            let id = Node::map().with("imageDigest", digest).with("imageTag", tag);
            Ok(Node::map().with("image", Node::map().with("repositoryName", name).with("imageId", id)))
        }
        "DescribeImages" => {
            check_supported(input, &["repositoryName", "imageIds"])?;
            let name = input.required("repositoryName")?;
            let images = world.repositories.get(region, &name).ok_or_else(|| missing(&name))?;
            let rendered = input.list("imageIds").into_iter().map(|id| describe(&name, images, id));
            let rendered: Vec<Node> = rendered.collect::<Result<_, _>>()?;
            if rendered.is_empty() {
                return Err(ApiError::unsupported("DescribeImages without imageIds"));
            }
            Ok(Node::map().with("imageDetails", Node::List("member", rendered)))
        }
        other => Err(ApiError::unsupported(format!("ecr {other}"))),
    }
}

fn describe(repository: &str, images: &BTreeMap<String, String>, id: &Node) -> Result<Node, ApiError> {
    check_supported(id, &["imageTag"])?;
    let tag = id.required("imageTag")?;
    let missing = || ApiError::bad("ImageNotFoundException", format!("{repository} has no image {tag}."));
    let digest = images.get(&tag).ok_or_else(missing)?;
    let tags = images.iter().filter(|(_, other)| *other == digest).map(|(tag, _)| tag);
    Ok(Node::map()
        .with("repositoryName", repository)
        .with("imageDigest", digest)
        .with("imageTags", Node::texts("member", tags)))
}
