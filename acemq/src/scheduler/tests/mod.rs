//! The delay queues by themselves, and messages that no scheduler of ours would write.

mod delay_queues;
mod strangers;
