use super::ExpressionContext;
use super::parse::Parser;
use super::path::{Path, Step};
use crate::dynamodb::value::{Item, Value};
use crate::error::ApiError;

/// The attributes that a read is to bring.
#[derive(Clone, Debug)]
pub struct Projection(Vec<Path>);

impl Projection {
    pub fn read(text: &str, context: &mut ExpressionContext) -> Result<Self, ApiError> {
        let mut parser = Parser::new(text, "ProjectionExpression", context)?;
        let mut paths: Vec<Path> = Vec::new();
        loop {
            let path = parser.path()?;
            if path.rest.iter().any(|step| matches!(step, Step::Index(_))) {
                return Err(ApiError::unsupported("projections of list elements"));
            }
            if paths.iter().any(|other| other.overlaps(&path)) {
                return Err(parser.error("Two document paths overlap with each other"));
            }
            paths.push(path);
            if !parser.take(",") {
                break;
            }
        }
        parser.end()?;
        Ok(Self(paths))
    }

    pub fn apply(&self, item: &Item) -> Item {
        let mut projected = Item::new();
        for path in &self.0 {
            let Some(value) = path.find(item) else { continue };
            // Make the maps on the way, which the paths before this one may have made.
            let mut prefix = Path { top: path.top.clone(), rest: Vec::new() };
            for step in &path.rest {
                if prefix.find(&projected).is_none() {
                    prefix.put(&mut projected, Value::Map(Item::new()));
                }
                prefix.rest.push(step.clone());
            }
            prefix.put(&mut projected, value.clone());
        }
        projected
    }
}
