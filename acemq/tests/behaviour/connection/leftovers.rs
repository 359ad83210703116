//! A closed client leaves nothing running.

use std::{fs, time::Duration};

use acemq::Queue;
use testkit::eventually;
use tokio::{process::Command, runtime::Handle};

use crate::consumer::fixture::{next, recorder};

const CHILD: &str = "ACEMQ_TEST_LEFTOVERS_CHILD";

fn count(directory: &str) -> usize {
    fs::read_dir(directory).unwrap().count()
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn close_leaves_no_task_thread_or_socket() {
    let url = testkit::amqp_url();
    // Counting needs a process without other tests.
    if std::env::var_os(CHILD).is_none() {
        let child =
            Command::from(testkit::rerun_this_test()).env(CHILD, "1").output().await.unwrap();
        let output = String::from_utf8_lossy(&child.stdout);
        assert!(output.contains("1 passed"), "{output}");
        return;
    }
    let (threads, files) = (count("/proc/self/task"), count("/proc/self/fd"));
    // Resolving a name would start a thread in tokio's blocking pool.
    let mq = acemq::connect(url.replace("localhost", "127.0.0.1")).await.unwrap();
    let queue = testkit::unique("leftovers");
    mq.declare_queue(&Queue::new(&*queue)).await.unwrap();
    let (record, mut seen) = recorder::<String>();
    let consumer = mq.consumer::<String>(&*queue).declare(false).start(record).await.unwrap();
    mq.send_to_queue(&queue, "o-1").await.unwrap();
    next(&mut seen).await;
    consumer.close().await.unwrap();
    mq.delete_queue(&queue).await.unwrap();
    mq.close().await.unwrap();

    assert_eq!(Handle::current().metrics().num_alive_tasks(), 0);
    assert_eq!(count("/proc/self/fd"), files);
    // Linux lists a joined thread for a moment longer.
    let exited = async || count("/proc/self/task") == threads;
    eventually("the threads exit", Duration::from_secs(2), exited).await;
}
