import json
from datetime import timedelta

import waltz.django

from . import provider
from .models import Customer

waltz.django.recur("daily", timedelta(days=1))


@waltz.django.worker("end-trial")
def end_trial(job):
    if Customer.objects.filter(id=job.key).exists():
        job.append(job.key, event="trial-ended")


@waltz.django.worker("bill", events=["daily"], start="end")
def bill(job):
    job.append(json.dumps([customer.id for customer in Customer.objects.all()]), event="billed")


@waltz.django.worker("export", events=["export-requested"], start="beginning")
def export(job):
    provider.call()
    job.append(waltz.django.vault().encrypt("p1", str(Customer.objects.count())), event="exported")
