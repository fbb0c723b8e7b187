import json
from datetime import timedelta

import waltz.django

from . import provider
from .models import Customer

waltz.django.recur("daily", timedelta(days=1))


@waltz.django.worker("end-trial")
def end_trial(job):
    if Customer.objects.filter(id=job.key).exists():
        job.append(job.key, event="trial-ended", write_locks=[waltz.Lock("customer", job.key)])


@waltz.django.worker("bill", events=["daily"], start="end")
def bill(job):
    ids = [customer.id for customer in Customer.objects.all()]
    job.append(json.dumps(ids), event="billed", write_locks=[waltz.Lock("bills", 0)])


@waltz.django.worker("export", events=["export-requested"], start="beginning")
def export(job):
    provider.call()
    count = waltz.django.vault().encrypt("p1", str(Customer.objects.count()))
    job.append(count, event="exported", read_locks=[waltz.Lock("customer", "p1")])
