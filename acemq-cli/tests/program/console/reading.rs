//! The console as one of the readers in `on_call::readers`.

use super::running::{Console, command};

/// Searches for `job-2`, which reads the delay queues, and reads the `dead_letters` queues, `times` each.
pub(crate) async fn read(url: &str, management: &str, dead_letters: &[String], times: usize) {
    let console =
        Console::start(command(&["--management", management]).env("ACEMQ_URL", url)).await;
    for _ in 0..times {
        assert_eq!(console.get("/search?search=job-2").await.status, 200);
        for queue in dead_letters {
            let page = format!("/dead-letters/{queue}");
            let form = console.until(&page, "Read queue").await.form("/read");
            console.post(&form, "").await;
        }
    }
    for queue in dead_letters {
        let page = console.until(&format!("/dead-letters/{queue}"), "Read queue").await;
        assert!(page.body.contains("job-2"), "{}", page.body);
    }
}
