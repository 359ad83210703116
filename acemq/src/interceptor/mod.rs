//! The interceptor traits and their arguments.
//!
//! They are below `connection` because a client stores its interceptors. `publish` and `handler`
//! run them.

mod consume;
mod publish;
mod required;

pub(crate) use self::required::RequiredHeaders;
pub use self::{
    consume::{ConsumeContext, ConsumeInterceptor, Settlement},
    publish::{PublishContext, PublishInterceptor, Receipt},
};
