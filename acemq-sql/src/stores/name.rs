//! Holder names and claim tokens.

use uuid::Uuid;

/// Truncates the host name, so that a token fits its 64-character column.
const MAX_HOST: usize = 20;

/// Identifies a store instance. It is the prefix of the store's fencing tokens, so that an operator
/// can see which process holds a row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HolderName(String);

impl HolderName {
    /// A unique name that an operator can trace: `host:process:random`.
    pub(crate) fn new() -> Self {
        let host = gethostname::gethostname();
        let host: String = host
            .to_string_lossy()
            .chars()
            .filter(|c| c.is_ascii_alphanumeric() || *c == '-' || *c == '.')
            .take(MAX_HOST)
            .collect();
        let random = Uuid::new_v4().simple().to_string();
        Self(format!("{host}:{}:{}", std::process::id(), &random[..6]))
    }

    /// A token for one claim, at most 64 bytes.
    pub(crate) fn token(&self) -> String {
        let random = Uuid::new_v4().simple().to_string();
        format!("{}/{}", self.0, &random[..20])
    }

    /// The holder's name in a token, or the whole token if another library wrote it.
    pub(crate) fn of(token: &str) -> &str {
        token.split('/').next().unwrap_or(token)
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_fits_column_and_contains_holder_name() {
        let name = HolderName::new();
        let token = name.token();
        assert!(token.len() <= 64, "{token}");
        assert_eq!(HolderName::of(&token), name.as_str());
        assert_ne!(name.token(), token);
        assert_ne!(HolderName::new(), name);
        let longest = format!("{}:{}:{}", "h".repeat(MAX_HOST), u32::MAX, "r".repeat(6));
        assert!(HolderName(longest).token().len() <= 64);
    }
}
