//! The `order` program of the tutorial.

manual::block!("guide_tutorial", 1);
