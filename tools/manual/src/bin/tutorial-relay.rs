//! The `relay` program of the tutorial.

manual::block!("guide_tutorial", 3);
