"""Customers and their orders, which share the customer's partition."""

import json
import secrets

from django.utils import timezone

import waltz.django

from .models import Customer, Order


def partition(customer):
    return waltz.partition_of(str(customer), 4)


def apply(transaction):
    if transaction.event == waltz.ERASED:
        Customer.objects.filter(id=int(transaction.data)).update(email=None)
    elif transaction.event == "registered":
        data = json.loads(transaction.data)
        (email,) = waltz.django.vault().decrypt_many([data.pop("email")])
        Customer.objects.create(email=None if email is None else email.decode(), **data)
    else:
        Order.objects.create(**json.loads(transaction.data))


def place_order(customer):
    def decide(decision):
        town = Customer.objects.get(id=customer).town
        order = {"id": secrets.randbits(62), "customer_id": customer, "town": town, "placed": timezone.now()}
        decision.append(json.dumps(order, default=str), event="ordered", read_locks=[waltz.Lock("customer", customer)])
        return order["id"]

    return waltz.django.submit(partition(customer), decide).value


def rows():
    """What the import reads."""
    customers = list(Customer.objects.values())
    emails = waltz.django.vault().encrypt_many((str(one["id"]), one["email"]) for one in customers)
    for customer, email in zip(customers, emails, strict=True):
        id, data = customer["id"], json.dumps(customer | {"email": email})
        lock = waltz.Lock("customer", id)
        yield waltz.Row(f"customer/{id}", data, partition=partition(id), event="registered", locks=[lock])
    for order in Order.objects.values().iterator():
        data = json.dumps(order, default=str)
        yield waltz.Row(f"order/{order['id']}", data, partition=partition(order["customer_id"]), event="ordered")
