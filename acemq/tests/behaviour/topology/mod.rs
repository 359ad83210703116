//! What is declared: what it says of itself before it changes anything, and what a broker does with it.

mod existing;
mod limits;
mod planning;
mod retries;
mod routing;
