"""What happens to an order in the background. A handler may run twice, but its decision is committed exactly once."""

import json
import os
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import waltz

from .entities import Confirmed, Credited, Expired, Paid, Refunded, Returned
from .service import listings, orders, service, wallets


def call_provider(action: str, idempotency_key: str, **body: str) -> None:
    """The payment provider charges a key at most once, and never after that key was voided."""
    headers = {"Idempotency-Key": idempotency_key, "Content-Type": "application/json"}
    try:
        urlopen(Request(f"{os.environ['PROVIDER_URL']}/{action}", json.dumps(body).encode(), headers), None, 10).close()
    except HTTPError as error:
        if error.code == 402:
            raise waltz.FinalFailure("the card is declined") from error
        raise


def cancel(job: waltz.Job, status: str, change: Refunded | Expired) -> None:
    """Ends the job's order if it still has this status, and gives back what its checkout has taken."""

    def decide(_: waltz.Decision) -> None:
        order = orders().within(job).read(job.key)
        if order.status == status:
            entities = orders().within(job)[job.key], listings()[order.item], wallets()[order.buyer]
            changes = [change], [Returned(order.units)], [Credited(order.prepaid)]
            service.client.decide(entities, lambda *_: (changes, None))

    job.finish_with(decide)


def refund(job: waltz.Job, exhaustion: waltz.Exhaustion) -> None:
    # An attempt that has failed here may have succeeded at the provider.
    if exhaustion.call_may_have_happened:
        call_provider("void", job.id)
    cancel(job, "paying", Refunded())


@service.worker(
    "charge",
    entities=lambda _: orders(),
    changes=[Confirmed],
    attempts=4,
    backoff=0.25,
    on_exhausted=refund,
    reads_rows=False,
)
def charge(job: waltz.Job) -> None:
    order = orders().read(job.key)
    if order.due:
        call_provider("charge", job.id, card=job.change(Confirmed).card, amount=str(order.due), order=job.key)
    entities = orders().within(job)[job.key], wallets()[order.seller]
    changes = [Paid()], [Credited(order.prepaid + order.due)]
    # After a conflict over the seller's wallet, only this final decision runs again.
    job.finish_with(lambda _: service.client.decide(entities, lambda *_: (changes, None)))


@service.worker("expire", reads_rows=False)
def expire(job: waltz.Job) -> None:
    cancel(job, "unpaid", Expired())
