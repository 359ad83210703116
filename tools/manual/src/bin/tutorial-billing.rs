//! The `billing` program of the tutorial.

manual::block!("guide_tutorial", 2);
