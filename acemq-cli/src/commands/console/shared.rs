//! Helpers for state that requests and background tasks share.

use crate::{
    exit::Exit,
    failure::{Failure, Result},
};

/// The text, advice and exit code of a shared failure.
pub(super) fn copy(failure: &Failure) -> Failure {
    failure.advice().into_iter().fold(Failure::new(failure.exit(), failure.text()), Failure::help)
}

/// 128 bits from the system's secure generator, in hexadecimal.
pub(super) fn random_id() -> Result<String> {
    let mut bytes = [0; 16];
    aws_lc_rs::rand::fill(&mut bytes)
        .map_err(|_| Failure::new(Exit::Failed, "generate a token: no source of randomness"))?;
    Ok(format!("{:032x}", u128::from_ne_bytes(bytes)))
}
