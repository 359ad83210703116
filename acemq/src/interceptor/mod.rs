//! The interceptor traits and their arguments.
//!
//! They are below `connection` because a client stores its interceptors. `publish` and `handler`
//! run them.

mod consume;
mod publish;

pub use self::{
    consume::{ConsumeContext, ConsumeInterceptor, Settlement},
    publish::{PublishContext, PublishInterceptor, Receipt},
};
