//! Exchanges and how they route.

use std::{collections::HashMap, sync::Arc};

use super::{arguments, headers::HeaderCondition, state::QueueName};
use crate::{
    envelope::Headers,
    error::ErrorKind,
    transport::{BindTarget, BindingSpec, ExchangeSpec, ExchangeType},
};

/// The capacity of the route cache.
const ROUTES_KEPT: usize = 1_024;

pub(super) struct MemoryExchange {
    pub(super) kind: ExchangeType,
    pub(super) durable: bool,
    pub(super) auto_delete: bool,
    pub(super) internal: bool,
    /// The alternate exchange, for unroutable messages.
    pub(super) alternate: Option<String>,
    bindings: Vec<MemoryBinding>,
    /// A cache by routing key, since most applications use few keys.
    routes: HashMap<String, Routes>,
}

/// The destinations of the bindings that match a message, each once.
#[derive(Clone, Default)]
pub(super) struct Routes {
    pub(super) queues: Arc<[QueueName]>,
    pub(super) exchanges: Vec<String>,
}

struct MemoryBinding {
    target: BindTarget,
    key: String,
    /// Part of the binding's identity, even if routing ignores them.
    arguments: Headers,
    /// For a headers exchange.
    by_headers: Option<HeaderCondition>,
}

impl MemoryExchange {
    pub(super) fn new(spec: &ExchangeSpec, alternate: Option<String>) -> Self {
        Self {
            kind: spec.kind,
            durable: spec.durable,
            auto_delete: spec.auto_delete,
            internal: spec.internal,
            alternate,
            bindings: Vec::new(),
            routes: HashMap::new(),
        }
    }

    pub(super) fn predeclared(kind: ExchangeType) -> Self {
        Self {
            kind,
            durable: true,
            auto_delete: false,
            internal: false,
            alternate: None,
            bindings: Vec::new(),
            routes: HashMap::new(),
        }
    }

    /// Matches a message's routing key or headers against the bindings.
    pub(super) fn route(&mut self, key: &str, headers: &Headers) -> Routes {
        if self.kind == ExchangeType::Headers {
            return self.matching(|binding| {
                binding.by_headers.as_ref().is_some_and(|asked| asked.matches(headers))
            });
        }
        if let Some(routes) = self.routes.get(key) {
            return routes.clone();
        }
        let routes = self.matching(|binding| binding.matches(self.kind, key));
        if self.routes.len() == ROUTES_KEPT {
            self.routes.clear();
        }
        self.routes.insert(key.to_owned(), routes.clone());
        routes
    }

    fn matching(&self, matches: impl Fn(&MemoryBinding) -> bool) -> Routes {
        let mut queues = Vec::<QueueName>::new();
        let mut exchanges = Vec::new();
        for binding in self.bindings.iter().filter(|binding| matches(binding)) {
            match &binding.target {
                BindTarget::Queue(name) if !queues.iter().any(|queue| **queue == **name) => {
                    queues.push(name.as_str().into());
                }
                BindTarget::Exchange(name) if !exchanges.contains(name) => {
                    exchanges.push(name.clone());
                }
                BindTarget::Queue(_) | BindTarget::Exchange(_) => {}
            }
        }
        Routes { queues: queues.into(), exchanges }
    }

    pub(super) fn bind(&mut self, binding: &BindingSpec) -> Result<(), (ErrorKind, String)> {
        let by_headers = match self.kind {
            ExchangeType::Headers => Some(HeaderCondition::of(&binding.arguments)?),
            _ => {
                arguments::reject_known_arguments(&binding.arguments)?;
                None
            }
        };
        if !self.bindings.iter().any(|bound| bound.target == binding.target && bound.is(binding)) {
            let BindingSpec { target, routing_key: key, arguments, .. } = binding.clone();
            self.bindings.push(MemoryBinding { target, key, arguments, by_headers });
            self.routes.clear();
        }
        Ok(())
    }

    /// Removes one or all bindings of `target`. Returns whether the exchange is now auto-deleted.
    pub(super) fn unbind(&mut self, target: &BindTarget, binding: Option<&BindingSpec>) -> bool {
        let before = self.bindings.len();
        self.bindings.retain(|bound| {
            bound.target != *target || binding.is_some_and(|binding| !bound.is(binding))
        });
        let removed = self.bindings.len() < before;
        if removed {
            self.routes.clear();
        }
        removed && self.auto_delete && self.bindings.is_empty()
    }
}

impl MemoryBinding {
    /// Compares all but the target.
    fn is(&self, binding: &BindingSpec) -> bool {
        self.key == binding.routing_key && self.arguments == binding.arguments
    }

    fn matches(&self, kind: ExchangeType, key: &str) -> bool {
        match kind {
            ExchangeType::Direct => self.key == key,
            ExchangeType::Fanout => true,
            ExchangeType::Topic => topic_matches(&self.key, key),
            // Matched by headers instead.
            ExchangeType::Headers => false,
            // Refused at the declaration.
            ExchangeType::Custom(_) => false,
        }
    }
}

/// Whether a routing key matches a topic pattern: `*` is one word, `#` any number of words.
///
/// Dots separate the words, which may be empty: `a..b` has three. The empty key has none.
pub(crate) fn topic_matches(pattern: &str, key: &str) -> bool {
    let pattern: Vec<&str> = words(pattern).collect();
    let key: Vec<&str> = words(key).collect();
    let (mut p, mut k) = (0, 0);
    // The backtracking point: the last `#` and the first word that it does not cover.
    let mut retry: Option<(usize, usize)> = None;
    loop {
        match pattern.get(p) {
            Some(&"#") => {
                retry = Some((p, k));
                p += 1;
            }
            Some(&word) if key.get(k).is_some_and(|&other| word == "*" || word == other) => {
                p += 1;
                k += 1;
            }
            None if k == key.len() => return true,
            _ => match retry {
                Some((hash, covered)) if covered < key.len() => {
                    retry = Some((hash, covered + 1));
                    p = hash + 1;
                    k = covered + 1;
                }
                _ => return false,
            },
        }
    }
}

fn words(key: &str) -> impl Iterator<Item = &str> {
    key.split('.').filter(|_| !key.is_empty())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The recursive reference implementation.
    fn defined(pattern: &[&str], key: &[&str]) -> bool {
        match (pattern.split_first(), key.split_first()) {
            (None, None) => true,
            (Some((&"#", rest)), _) => {
                defined(rest, key) || key.split_first().is_some_and(|(_, k)| defined(pattern, k))
            }
            (Some((&word, rest)), Some((&first, others))) => {
                (word == "*" || word == first) && defined(rest, others)
            }
            _ => false,
        }
    }

    proptest! {
        #[test]
        fn topic_matching_agrees_with_reference(
            pattern in "([ab*#]?\\.){0,5}[ab*#]?", key in "([ab]?\\.){0,6}[ab]?",
        ) {
            let by_definition = defined(
                &words(&pattern).collect::<Vec<_>>(),
                &words(&key).collect::<Vec<_>>(),
            );
            prop_assert_eq!(topic_matches(&pattern, &key), by_definition);
        }
    }
}
