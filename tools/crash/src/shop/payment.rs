//! An order's durable saga: reserve, authorize and capture. Compensation releases the reservation.

use std::time::Duration;

use acemq::{Client, DurableSaga, HandlerError, Saga, StepContext};
use acemq_sql::PostgresSagaStore;

use super::{ATTEMPTS, Effect, Shop, Transaction, retry_policy, routes};
use crate::{names::Names, role::Order};

/// The step that waits for the bank.
pub(crate) const AUTHORIZE: &str = "authorize";
/// Consecutive faults outlast the default of 30 s, and only the bank may decide the outcome.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3_600);

/// An instance needs no data apart from its id, which is the order's.
pub(crate) type Payment = DurableSaga<(), (), PostgresSagaStore>;

pub(crate) fn saga(shop: &Shop, mq: &Client, names: &Names) -> acemq::Result<Payment> {
    let having = |effect: Effect| {
        let shop = shop.clone();
        move |(): (), step: StepContext, mut transaction: Transaction| {
            let shop = shop.clone();
            async move {
                shop.record(&mut *transaction, step.id(), effect, 0).await?;
                Ok::<_, HandlerError>(((), transaction))
            }
        }
    };
    let bank = mq.publisher::<Order>(&*names.exchange, routes::BANK);
    let request = move |(): (), step: StepContext| {
        let (bank, order) = (bank.clone(), Order { order: step.id().to_owned() });
        async move { Ok::<_, HandlerError>([bank.record(&order).await?]) }
    };
    Saga::durable("payment", shop.sagas.clone())
        .lease(shop.lease)
        .max_crashes(ATTEMPTS)
        .step_in_transaction("reserve", having(Effect::Reserved))
        .retry(retry_policy())
        .compensate_in_transaction(having(Effect::Released))
        .compensation_retry(retry_policy())
        .step_by_message::<(), _, _, _>(AUTHORIZE, request)
        .timeout(REPLY_TIMEOUT)
        .step_in_transaction("capture", having(Effect::Captured))
        .retry(retry_policy())
        .build()
}
