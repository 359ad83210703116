//! A subscription on every kind of existing queue either keeps its guarantees under two replicas and 25
//! restarts, or is refused once, with a way out that then works.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use acemq::{Consumer, HeaderValue};
use serde_json::Value;

use super::*;

const RESTARTS: usize = 25;
/// Of each of the keys `f`, which fails, and `h`.
const EVENTS: u32 = 5;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Owner {
    /// It has declared all that the subscription needs.
    Acemq,
    /// It has all of that too.
    Definitions,
    /// It has declared only the queue, with the default delivery limit.
    OtherClient,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum DeadLetters {
    Argument,
    Policy,
    None,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Discipline {
    Copying,
    Ordered,
    Rejecting,
}

#[derive(Clone, Copy, Debug)]
struct Cell {
    owner: Owner,
    is_quorum: bool,
    dead_letters: DeadLetters,
    has_long_name: bool,
    may_configure: bool,
    discipline: Discipline,
}

fn cells() -> impl Iterator<Item = Cell> {
    (0..216).map(|number| Cell {
        owner: [Owner::Acemq, Owner::Definitions, Owner::OtherClient][number % 3],
        dead_letters: [DeadLetters::Argument, DeadLetters::Policy, DeadLetters::None]
            [number / 3 % 3],
        is_quorum: number / 9 % 2 == 0,
        has_long_name: number / 18 % 2 == 1,
        may_configure: number / 36 % 2 == 1,
        discipline: [Discipline::Copying, Discipline::Ordered, Discipline::Rejecting][number / 72],
    })
}

/// What the refusal has told the service to add.
#[derive(Clone, Default)]
struct Options {
    declaration: Option<Queue>,
    has_policy: bool,
}

#[derive(Clone, Default)]
struct Service {
    is_healed: Arc<AtomicBool>,
    handled: Arc<Mutex<Vec<Changed>>>,
}

async fn handle(service: Service, event: Message<Changed>) -> anyhow::Result<()> {
    anyhow::ensure!(
        event.payload().0 != 'f' || service.is_healed.load(Relaxed),
        "the bank is down"
    );
    service.handled.lock().unwrap().push(*event.payload());
    Ok(())
}

impl Cell {
    /// The long one makes RabbitMQ cut a refusal, and close the connection over that.
    fn queue(self) -> String {
        format!("billing{}", if self.has_long_name { "é".repeat(90) } else { String::new() })
    }

    fn arguments(self) -> Value {
        let mut arguments =
            json!({ "x-queue-type": if self.is_quorum { "quorum" } else { "classic" } });
        let is_ours = self.owner != Owner::OtherClient;
        if self.dead_letters == DeadLetters::Argument && is_ours {
            arguments["x-dead-letter-exchange"] = "acemq.dlx".into();
            arguments["x-dead-letter-routing-key"] = format!("{}.dlq", self.queue()).into();
        } else if self.dead_letters == DeadLetters::Argument {
            arguments["x-dead-letter-exchange"] = FAILURES.into();
            arguments["x-dead-letter-routing-key"] = "3".into();
        }
        if self.discipline == Discipline::Ordered
            && (is_ours || self.dead_letters != DeadLetters::None)
        {
            arguments["x-single-active-consumer"] = true.into();
        }
        if self.discipline == Discipline::Ordered && is_ours && self.is_quorum {
            arguments["x-delivery-limit"] = i32::MAX.into();
        }
        arguments
    }

    fn declaration(self) -> Queue {
        let arguments = serde_json::from_value::<serde_json::Map<_, _>>(self.arguments()).unwrap();
        arguments.into_iter().fold(Queue::new(self.queue()), |queue, (name, value)| {
            let value = match value {
                Value::Bool(flag) => HeaderValue::from(flag),
                Value::String(text) => text.into(),
                _ => value.as_i64().unwrap().into(),
            };
            queue.argument(name, value)
        })
    }

    /// Whether nothing that the consumer needs is absent, or set where AMQP cannot show it.
    fn is_evidently_correct(self) -> bool {
        let is_preset = self.is_quorum && self.dead_letters == DeadLetters::Argument;
        let is_safe = match self.discipline {
            Discipline::Copying | Discipline::Ordered => true,
            Discipline::Rejecting => !self.is_quorum || self.dead_letters == DeadLetters::Argument,
        };
        self.owner != Owner::OtherClient && (is_preset || is_safe && !self.may_configure)
    }

    async fn provision(self, site: &Site) {
        let (queue, arguments) = (self.queue(), self.arguments());
        let failed = Topology::from(Queue::new(FAILED).classic()).bind(FAILED, FAILURES, "");
        site.operator.declare(&failed).await.unwrap();
        match self.owner {
            Owner::Acemq => {
                site.operator
                    .declare(&router().topology(self.declaration()).lenient())
                    .await
                    .unwrap();
                let subscribe = site.operator.subscribe(&*queue, router());
                let subscribe = subscribe.queue(move |_| self.declaration());
                subscribe.await.unwrap().close().await.unwrap();
            }
            Owner::Definitions => {
                site.import(&[(queue.clone(), arguments)], &[], &[]).await;
                import_others(site, &queue, |_| true).await;
            }
            Owner::OtherClient => {
                site.declare_elsewhere(&queue, &arguments).await;
                site.operator.declare(&Exchange::topic("orders").into()).await.unwrap();
            }
        }
        if self.dead_letters == DeadLetters::Policy {
            site.set_policy(json!({ "dead-letter-exchange": FAILURES })).await;
        }
    }

    async fn start(
        self,
        site: &Site,
        service: &Service,
        options: &Options,
    ) -> acemq::Result<(Client, Consumer)> {
        let mq = site.service().await;
        let router = Router::with_state(service.clone()).on_event(handle);
        let mut subscribe = mq.subscribe(self.queue(), router);
        subscribe = match self.discipline {
            Discipline::Copying => subscribe,
            Discipline::Ordered => subscribe.ordered(),
            Discipline::Rejecting => {
                subscribe.consumer(|consumer| consumer.reject_failures(FOREVER))
            }
        };
        if let Some(declaration) = options.declaration.clone() {
            subscribe = subscribe.queue(|_| declaration);
        }
        if options.has_policy {
            subscribe = subscribe.consumer(ConsumerBuilder::assume_dead_letter_policy);
        }
        match subscribe.await {
            Ok(consumer) => Ok((mq, consumer)),
            Err(error) => mq.close().await.and(Err(error)),
        }
    }

    /// Does what the refusal says, and nothing else.
    async fn follow(self, site: &Site, refusal: &str) -> Options {
        let mut options = Options::default();
        // The other choice is that of the cells with `Rejecting`.
        let refusal = refusal.split("to send failed messages to the queue's own").next().unwrap();
        import_others(site, &self.queue(), |name| refusal.contains(&format!("{name:?}"))).await;
        if refusal.contains("no single active consumer") {
            site.operator.delete_queue(&self.queue()).await.unwrap();
            site.operator.declare_queue(&Queue::new(self.queue()).ordered()).await.unwrap();
            return options;
        }
        if refusal.contains("repeat its declaration") {
            options.declaration = Some(self.declaration());
        }
        options.has_policy = refusal.contains("`assume_dead_letter_policy()`");
        if refusal.contains("`delivery-limit` to 2147483647 by policy") {
            site.set_policy(json!({ "delivery-limit": i32::MAX })).await;
        } else if options.has_policy {
            site.set_policy(json!({ "dead-letter-exchange": FAILURES })).await;
        }
        options
    }

    async fn run(self) {
        println!("{self:?}");
        let site = Site::create(BrokerVersion::V4, self.may_configure).await;
        self.provision(&site).await;
        let (service, mut options) = (Service::default(), Options::default());
        let first = match self.start(&site, &service, &options).await {
            Ok(replica) => replica,
            Err(refusal) => {
                assert!(!self.is_evidently_correct() && !refusal.is_transient(), "{refusal}");
                options = self.follow(&site, &refusal.to_string()).await;
                let started = self.start(&site, &service, &options).await;
                started.unwrap_or_else(|second| panic!("{refusal}\nwas followed by\n{second}"))
            }
        };
        let start = async || self.start(&site, &service, &options).await.unwrap();
        let mut replicas = VecDeque::from([first, start().await]);
        for number in 0..EVENTS {
            site.operator.send(&Changed('f', number)).await.unwrap();
            site.operator.send(&Changed('h', number)).await.unwrap();
        }
        for _ in 0..RESTARTS {
            replicas.pop_front().unwrap().0.close().await.unwrap();
            replicas.push_back(start().await);
        }
        let handled = |key| {
            let handled = service.handled.lock().unwrap();
            Vec::from_iter(handled.iter().filter(|event| event.0 == key).map(|event| event.1))
        };
        let has_all = |key| BTreeSet::from_iter(handled(key)).len() == EVENTS as usize;
        eventually("the healthy key is handled", SOON, async || has_all('h')).await;
        if self.discipline == Discipline::Ordered {
            service.is_healed.store(true, Relaxed);
            eventually("the failing key is handled", SOON, async || has_all('f')).await;
            assert_eq!([handled('f'), handled('h')], [(); 2].map(|()| Vec::from_iter(0..EVENTS)));
        }
        for (mq, _consumer) in replicas {
            mq.close().await.unwrap();
        }
        if self.discipline != Discipline::Ordered {
            let are_kept = async || self.stored(&site).await >= EVENTS.into();
            eventually("the failing events are kept", SOON, are_kept).await;
        }
        site.remove().await;
    }

    async fn stored(self, site: &Site) -> u64 {
        // Inspecting a missing queue with the long name would close the connection.
        let names = site.host.ctl(&["list_queues", "--no-table-headers", "name"]).await;
        let own = ["", ".dlq", ".retry.quorum.2m"]
            .map(|suffix| (format!("{}{suffix}", self.queue()), suffix));
        let exists = |suffix: &str| names.lines().any(|name| name.ends_with(suffix));
        let own = own.iter().filter(|(_, suffix)| exists(suffix)).map(|(name, _)| name.as_str());
        let mut stored = 0;
        for queue in own.chain([FAILED]) {
            stored += site.operator.inspect_queue(queue).await.unwrap().unwrap().messages;
        }
        stored
    }
}

/// Every value of each dimension, and most pairs of them.
// promise: PV-1
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn sampled_cells_keep_guarantees_or_are_refused_once() {
    for cell in cells().step_by(13) {
        cell.run().await;
    }
}

mod soak {
    use super::*;

    macro_rules! sixths {
        ($($name:ident: $sixth:literal),*) => {$(
            #[tokio::test]
            #[ignore = "soak"]
            async fn $name() {
                for cell in cells().skip($sixth * 36).take(36) {
                    cell.run().await;
                }
            }
        )*};
    }

    sixths! {
        copying_without_configure_permission: 0,
        copying_with_configure_permission: 1,
        ordered_without_configure_permission: 2,
        ordered_with_configure_permission: 3,
        rejecting_without_configure_permission: 4,
        rejecting_with_configure_permission: 5
    }
}
