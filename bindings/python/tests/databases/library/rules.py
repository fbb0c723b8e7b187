import json

from django.db import transaction as database
from django.db.models import F

import waltz

from .models import Book, Loan


def apply(transaction: waltz.Transaction) -> None:
    data = json.loads(transaction.data)
    match transaction.event:
        case "book-saved":
            Book(isbn=data["isbn"], title=data["title"]).save()
        case "book-deleted":
            Book.objects.filter(isbn=data).delete()
        case "lent":
            Loan.objects.create(book_id=data, days=14)
        case "renewed":
            Loan.objects.filter(book=data).update(days=F("days") + 14)
        case "hooked":
            database.on_commit(lambda: Book.objects.create(isbn=data))
