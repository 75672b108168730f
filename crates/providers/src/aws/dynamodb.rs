//! Items of the DynamoDB table in which agents record AWS Health events.

use aws_config::SdkConfig;
use aws_sdk_dynamodb::Client;
use aws_sdk_dynamodb::types::AttributeValue;

use super::error::{ErrorCodes, ReadError};

#[derive(Clone, Debug)]
pub(crate) struct Dynamodb(Client);

impl Dynamodb {
    pub(crate) fn new(config: &SdkConfig) -> Self {
        Self(Client::new(config))
    }

    /// Writes an item, and returns whether it was written. If the name of the table's key is given, an existing item is
    /// not overwritten.
    pub(crate) async fn put(
        &self,
        table: &str,
        unless_exists: Option<&str>,
        strings: &[(&str, &str)],
        numbers: &[(&str, u64)],
    ) -> Result<bool, ReadError> {
        let strings = strings.iter().map(|(name, text)| ((*name).to_owned(), AttributeValue::S((*text).to_owned())));
        let numbers = numbers.iter().map(|(name, number)| ((*name).to_owned(), AttributeValue::N(number.to_string())));
        let put = self.0.put_item().table_name(table).set_item(Some(strings.chain(numbers).collect()));
        let put = match unless_exists {
            Some(key) => put.condition_expression("attribute_not_exists(#key)").expression_attribute_names("#key", key),
            None => put,
        };
        match put.send().await {
            Ok(_) => Ok(true),
            Err(error)
                if error.as_service_error().is_some_and(|error| error.is_conditional_check_failed_exception()) =>
            {
                Ok(false)
            }
            Err(error) => Err(ReadError::from_sdk(&ErrorCodes::NONE, "dynamodb:PutItem", &error)),
        }
    }

    /// Removes the item whose key is `id`, if it has this text.
    pub(crate) async fn delete_if(
        &self,
        table: &str,
        (key, id): (&str, &str),
        (name, text): (&str, &str),
    ) -> Result<(), ReadError> {
        let delete = self.0.delete_item().table_name(table).key(key, AttributeValue::S(id.to_owned()));
        let delete = delete.condition_expression("#name = :text").expression_attribute_names("#name", name);
        match delete.expression_attribute_values(":text", AttributeValue::S(text.to_owned())).send().await {
            Ok(_) => Ok(()),
            Err(error)
                if error.as_service_error().is_some_and(|error| error.is_conditional_check_failed_exception()) =>
            {
                Ok(())
            }
            Err(error) => Err(ReadError::from_sdk(&ErrorCodes::NONE, "dynamodb:DeleteItem", &error)),
        }
    }

    /// Text attributes of the item whose key is `id`. Each is `None` if the item or the attribute does not exist.
    pub(crate) async fn get_strings<const N: usize>(
        &self,
        table: &str,
        (key, id): (&str, &str),
        names: [&str; N],
    ) -> Result<[Option<String>; N], ReadError> {
        let get = self.0.get_item().table_name(table).key(key, AttributeValue::S(id.to_owned())).consistent_read(true);
        let output =
            get.send().await.map_err(|error| ReadError::from_sdk(&ErrorCodes::NONE, "dynamodb:GetItem", &error))?;
        Ok(names.map(|name| output.item().and_then(|item| item.get(name)?.as_s().ok().cloned())))
    }
}
