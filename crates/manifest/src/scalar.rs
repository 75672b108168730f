//! Scalars by the YAML 1.2 core schema.

/// What a plain (unquoted) scalar is; a quoted one is always text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum YamlType {
    Null,
    Boolean,
    Number,
    Text,
}

impl YamlType {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Null => "nothing",
            Self::Boolean => "a boolean",
            Self::Number => "a number",
            Self::Text => "a text",
        }
    }
}

pub(crate) fn type_of(text: &str, plain: bool) -> YamlType {
    if !plain {
        return YamlType::Text;
    }
    match text {
        "" | "~" | "null" | "Null" | "NULL" => YamlType::Null,
        "true" | "True" | "TRUE" | "false" | "False" | "FALSE" => YamlType::Boolean,
        _ if is_number(text) => YamlType::Number,
        _ => YamlType::Text,
    }
}

fn is_number(text: &str) -> bool {
    let digits = |rest: &str, radix: u32| !rest.is_empty() && rest.chars().all(|c| c.is_digit(radix));
    if let Some(hex) = text.strip_prefix("0x") {
        return digits(hex, 16);
    }
    if let Some(octal) = text.strip_prefix("0o") {
        return digits(octal, 8);
    }
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    matches!(unsigned, ".inf" | ".Inf" | ".INF") || matches!(text, ".nan" | ".NaN" | ".NAN") || is_decimal(unsigned)
}

/// `12`, `1.5`, `.5`, `1e9`.
fn is_decimal(unsigned: &str) -> bool {
    let begins = unsigned.strip_prefix('.').unwrap_or(unsigned).starts_with(|c: char| c.is_ascii_digit());
    begins && unsigned.parse::<f64>().is_ok()
}
